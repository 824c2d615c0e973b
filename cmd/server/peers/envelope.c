#include "cmd/server/peers/envelope.h"

#include "mesh/format/json.h"

static const struct {
    enum err_code code;
    const char *word;
} errors[] = {
    {ERR_INVALID, "invalid"},
    {ERR_MISSING, "missing"},
    {ERR_CONFLICT, "conflict"},
    {ERR_DENIED, "denied"},
    {ERR_IO, "io"},
    {ERR_LIMIT, "limit"},
    {ERR_FULL, "full"},
    {ERR_UNSUPPORTED, "unsupported"},
    {ERR_NOT_WRITER, "not-writer"},
};

struct json_writer envelope_begin(struct buf *out, size_t max_bytes)
{
    struct json_writer w = json_writer(out);

    buf_init(out, max_bytes);
    json_object(&w, NULL);
    return w;
}

void envelope_end(struct json_writer *w, struct str body)
{
    json_end(w);
    buf_addc(w->out, '\n');
    buf_add(w->out, body);
}

int envelope_read(struct str text, struct arena *a, struct envelope *out, struct err *err)
{
    struct node *head;
    struct str line;

    if (!str_cut(&text, '\n', &line) || line.n > ENVELOPE_HEAD_BYTES)
        return err_set(err, ERR_INVALID, "a message of another server has no head");
    if (json_read(line, a, &head, err))
        return err_wrap(err, "a message of another server");
    if (head->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "the head of a message of another server is no object");
    *out = (struct envelope){head, text};
    return 0;
}

int64_t envelope_number(const struct envelope *e, const char *name, int64_t absent)
{
    int64_t value;

    return str_int(node_text(e->head, name), INT64_MIN, INT64_MAX, &value) ? value : absent;
}

void envelope_write_error(struct json_writer *w, const struct err *err)
{
    const char *word = "unknown";

    for (size_t i = 0; i < COUNT(errors); i++) {
        if (errors[i].code == err->code)
            word = errors[i].word;
    }
    json_cstr(w, "error", word);
    json_cstr(w, "detail", err->text);
    json_str_if(w, "code", str_from(err_cause_name(err->cause)));
}

bool envelope_read_error(const struct envelope *e, struct err *out)
{
    struct str word = node_text(e->head, "error"), cause = node_text(e->head, "code");
    enum err_code code = ERR_UNKNOWN;

    if (word.n == 0)
        return false;
    for (size_t i = 0; i < COUNT(errors); i++) {
        if (str_eq(word, str_from(errors[i].word)))
            code = errors[i].code;
    }
    (void)err_set(out, code, "%.*s", STR_ARG(node_text(e->head, "detail")));
    out->cause = err_cause_named(cause.p, cause.n);
    return true;
}
