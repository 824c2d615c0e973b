#include "mesh/compile/inputs.h"

#include "mesh/schema/model.h"

void inputs_init(struct inputs *in)
{
    *in = (struct inputs){0};
    buf_init(&in->text, SIZE_MAX / 2);
}

void inputs_done(struct inputs *in)
{
    buf_done(&in->text);
}

static struct str bytes_of(const uint64_t *number)
{
    return (struct str){(const char *)number, sizeof(*number)};
}

void inputs_begin(struct inputs *in, const char *kind, struct str name)
{
    buf_clear(&in->text);
    in->is_unknown = false;
    inputs_digest(in, in->common);
    inputs_text(in, str_from(kind));
    inputs_text(in, name);
}

void inputs_number(struct inputs *in, uint64_t number)
{
    buf_add(&in->text, bytes_of(&number));
}

void inputs_text(struct inputs *in, struct str text)
{
    inputs_number(in, text.n);
    buf_add(&in->text, text);
}

void inputs_labels(struct inputs *in, const struct labels *labels)
{
    inputs_number(in, labels->count);
    for (size_t i = 0; i < labels->count; i++) {
        inputs_text(in, labels->items[i].key);
        inputs_text(in, labels->items[i].value);
    }
}

void inputs_digest(struct inputs *in, uint64_t digest)
{
    in->is_unknown |= digest == 0;
    inputs_number(in, digest);
}

void inputs_unknown(struct inputs *in)
{
    in->is_unknown = true;
}

uint64_t inputs_end(const struct inputs *in)
{
    /* The key of this hash is secret, so nobody can choose two inputs with one digest. */
    return in->is_unknown ? 0 : str_hash(buf_str(&in->text));
}
