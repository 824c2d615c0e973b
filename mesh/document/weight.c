#include "mesh/document/weight.h"

#include "mesh/document/copy.h"
#include "mesh/kinds/virtual_service.h"

#define WEIGHT_OF_MESSAGE 384.0
#define WEIGHT_OF_REGEX   2048.0

static double of_text(struct str text)
{
    return (double)text.n;
}

static double of_match(const struct match_string *m)
{
    return m->kind == MATCH_REGEX ? WEIGHT_OF_REGEX + 16 * of_text(m->text) : of_text(m->text);
}

static double of_labels(const struct labels *l)
{
    double sum = 0;

    for (size_t i = 0; i < l->count; i++)
        sum += WEIGHT_OF_ENTRY + of_text(l->items[i].key) + of_text(l->items[i].value);
    return sum;
}

static double of_entry(const struct field *f, const void *at)
{
    const struct named_match *named = at;

    if (f->type == FIELD_MESSAGES)
        return weight_of_message(f->message, at);
    if (f->type == FIELD_MATCHES)
        return WEIGHT_OF_ENTRY + of_match(at);
    if (f->type == FIELD_MATCH_MAP)
        return WEIGHT_OF_ENTRY + of_text(named->key) + of_match(&named->value);
    return WEIGHT_OF_ENTRY + (f->type == FIELD_STRINGS ? of_text(*(const struct str *)at) : 0);
}

static double of_entries(const struct field *f, const char *entries, size_t count)
{
    double sum = 0;

    for (size_t i = 0; i < count; i++)
        sum += of_entry(f, entries + i * field_entry_size(f));
    return sum;
}

static double of_field(const struct field *f, const char *message)
{
    const void *at = message + f->offset;

    if (f->count_offset)
        return of_entries(f, *(const char *const *)at,
                          *(const size_t *)(const void *)(message + f->count_offset));
    if (f->type == FIELD_STRING || f->type == FIELD_BYTES)
        return of_text(*(const struct str *)at);
    if (f->type == FIELD_MATCH)
        return of_match(at);
    if (f->type == FIELD_LABELS)
        return of_labels(at);
    if (f->type == FIELD_MESSAGE)
        return weight_of_message(f->message, *(const void *const *)at);
    return f->type == FIELD_EMBED ? weight_of_message(f->message, at) : 0;
}

double weight_of_message(const struct schema *s, const void *message)
{
    double sum = WEIGHT_OF_MESSAGE;

    if (!message || !*(const struct node *const *)message) /* it was not written */
        return 0;
    for (size_t i = 0; i < s->count; i++)
        sum += of_field(&s->fields[i], message);
    return sum;
}

double weight_of_entries(const struct schema *s, const char *name, const void *entries,
                         size_t count)
{
    return count ? of_entries(schema_find(s, str_from(name)), entries, count) : 0;
}
