#include "proxy/rpc/request.h"

#include <string.h>

#include "mesh/base/buf.h"
#include "mesh/base/duration.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"

/* Limit (Servers): Warnings about the input of one request. If exceeded: The rest are left out. */
#define WARNINGS_MAX 16u

union value {
    struct str text;
    bool is_true;
    int64_t number;
    const struct node *node;
};

void request_warn(struct request_reader *reader, struct str sentence)
{
    if (!reader->warnings)
        reader->warnings = node_new(reader->arena, NODE_LIST);
    if (reader->warnings->count < WARNINGS_MAX && !node_list_has(reader->warnings, sentence))
        node_append(reader->warnings, node_string(reader->arena, sentence));
}

bool request_accepts_empty(const struct request_member *m)
{
    return m->may_be_empty || m->if_empty;
}

/* ---- values ---- */

static int refuse_empty(const struct request_member *m, struct err *err)
{
    return err_set(err, ERR_INVALID, "%s must not be empty", m->name);
}

static void note_empty(struct request_reader *reader, const struct request_member *m)
{
    if (m->if_empty)
        request_warn(reader,
                     arena_printf(reader->arena, "%s is empty, so %s", m->name, m->if_empty));
}

/* An empty array is refused, because to some routes an empty list means "no restriction". */
static int check_texts(const struct request_member *m, const struct node *array, struct err *err)
{
    const bool is_list = m->type == REQUEST_LIST;

    if (!array->first)
        return err_set(err, ERR_INVALID, "%s must not be an empty array", m->name);
    for (const struct node *n = array->first; n; n = n->next) {
        if (n->kind != NODE_STRING || str_trim(n->text).n == 0 ||
            (is_list && str_has(n->text, ',')))
            return err_set(err, ERR_INVALID, "each item of %s must be a string that is not empty%s",
                           m->name, is_list ? " and has no comma" : "");
    }
    return 0;
}

static int read_list(const struct request_member *m, const struct node *array, struct arena *a,
                     struct str *out, struct err *err)
{
    struct buf list;

    if (check_texts(m, array, err))
        return -1;
    buf_init(&list, SIZE_MAX);
    for (const struct node *n = array->first; n; n = n->next) {
        buf_adds(&list, list.n ? "," : "");
        buf_add(&list, n->text);
    }
    *out = arena_str(a, buf_str(&list));
    buf_done(&list);
    return 0;
}

static bool has_item(struct str list)
{
    struct str item;

    while (str_next(&list, ',', &item)) {
        if (str_trim(item).n > 0)
            return true;
    }
    return false;
}

static int read_text(struct request_reader *reader, const struct request_member *m,
                     const struct node *n, struct str *out, struct err *err)
{
    const bool is_list = m->type == REQUEST_LIST;

    if (is_list && n->kind == NODE_LIST)
        return read_list(m, n, reader->arena, out, err);
    if (n->kind != NODE_STRING && n->kind != NODE_NUMBER)
        return err_set(err, ERR_INVALID, "%s must be a string%s, not %s", m->name,
                       is_list ? " or an array" : "", node_kind_name(n->kind));
    if ((is_list ? !has_item(n->text) : n->text.n == 0) && (m->is_required || !reader->only_reads))
        return refuse_empty(m, err);
    if (m->selects_instances && str_ends(n->text, STR("@")))
        request_warn(reader, STR("the instance is empty, so the request applies to all instances"));
    *out = n->text;
    return 0;
}

static int read_container(struct request_reader *reader, const struct request_member *m,
                          const struct node *n, const struct node **out, struct err *err)
{
    if (n->kind != (m->type == REQUEST_OBJECT ? NODE_MAP : NODE_LIST))
        return err_set(err, ERR_INVALID, "%s must be an %s", m->name,
                       m->type == REQUEST_OBJECT ? "object" : "array");
    if (m->type == REQUEST_TEXTS && check_texts(m, n, err))
        return -1;
    for (const struct node *item = m->items ? n->first : NULL; item; item = item->next) {
        if (item->kind == NODE_MAP && request_check_object(reader, item, m->items, NULL, err))
            return err_wrap(err, "an item of %s", m->name);
    }
    *out = n;
    return 0;
}

static int read_value(struct request_reader *reader, const struct request_member *m,
                      const struct node *n, void *value, struct err *err)
{
    bool is_text = n->kind == NODE_STRING || n->kind == NODE_NUMBER;
    int64_t ns;

    if (is_text && n->text.n == 0 && request_accepts_empty(m)) {
        note_empty(reader, m);
        return 0;
    }
    switch (m->type) {
    case REQUEST_TEXT:
    case REQUEST_LIST:
        return read_text(reader, m, n, value, err);
    case REQUEST_BOOL:
        if (n->kind != NODE_BOOL)
            return err_set(err, ERR_INVALID, "%s must be true or false", m->name);
        *(bool *)value = str_eq(n->text, STR("true"));
        break;
    case REQUEST_COUNT:
        if (!is_text || !str_int(n->text, 1, m->max, value))
            return err_set(err, ERR_INVALID, "%s must be a number between 1 and %lld", m->name,
                           (long long)m->max);
        break;
    case REQUEST_NUMBER:
        if (!is_text || !str_int(n->text, 0, INT64_MAX, value))
            return err_set(err, ERR_INVALID, "%s must be a whole number", m->name);
        break;
    case REQUEST_DURATION:
        if (!is_text || !duration_parse(n->text, &ns) || ns < 0)
            return err_set(err, ERR_INVALID, "%s \"%.*s\" is not a duration like 30s or 1h",
                           m->name, STR_ARG(n->text));
        *(int64_t *)value = ns / 1000000;
        break;
    case REQUEST_OBJECT:
    case REQUEST_ARRAY:
    case REQUEST_TEXTS:
        return read_container(reader, m, n, value, err);
    }
    return 0;
}

/* ---- names ---- */

static const struct request_member *find_member(const struct request_member *m, struct str name)
{
    while (m->name && !str_eq(name, str_from(m->name)))
        m++;
    return m->name ? m : NULL;
}

/* `noun` is "member" or "query parameter". */
static int judge_unknown(struct request_reader *reader, const struct request_member *members,
                         const char *noun, struct str name, struct err *err)
{
    struct str known = str_from(members->name ? members->name : "none");

    if (reader->on_unknown)
        return reader->on_unknown(reader, name, err);
    while (members->name && (++members)->name)
        known = arena_printf(reader->arena, "%.*s, %s", STR_ARG(known), members->name);
    return err_set(err, ERR_INVALID, "unknown %s \"%.*s\"; this request has %.*s", noun,
                   STR_ARG(name), STR_ARG(known));
}

static int check_required(const struct node *object, const struct request_member *m,
                          struct err *err)
{
    for (; m->name; m++) {
        if (m->is_required && !node_get(object, str_from(m->name)))
            return err_set(err, ERR_INVALID, "%s is missing", m->name);
    }
    return 0;
}

/* ---- bodies ---- */

int request_check_object(struct request_reader *reader, const struct node *object,
                         const struct request_member *members, void *out, struct err *err)
{
    union value unused = {0};

    if (object->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "expected a JSON object, not %s",
                       node_kind_name(object->kind));
    for (const struct node *n = object->first; n; n = n->next) {
        const struct request_member *m = find_member(members, n->key);

        if (m ? read_value(reader, m, n, out ? (char *)out + m->offset : (void *)&unused, err)
              : judge_unknown(reader, members, "member", n->key, err))
            return -1;
    }
    return check_required(object, members, err);
}

int request_parse(struct str body, struct arena *a, struct node **out, struct err *err)
{
    if (str_trim(body).n > 0)
        return json_read(body, a, out, err);
    *out = node_new(a, NODE_MAP);
    return 0;
}

bool request_is_void(const struct node *body)
{
    return body->kind == NODE_NULL || (!body->first && body->text.n == 0);
}

int request_read_object(const struct node *object, const struct request_member *members,
                        struct arena *a, void *out, struct err *err)
{
    return request_check_object(&(struct request_reader){.arena = a}, object, members, out, err);
}

int request_read(struct str body, const struct request_member *members, struct arena *a, void *out,
                 struct err *err)
{
    struct node *root;

    return request_parse(body, a, &root, err) ? -1
                                              : request_read_object(root, members, a, out, err);
}

/* ---- queries ---- */

struct parameter {
    struct str name, value; /* the value is not decoded yet */
    bool is_bare;           /* it has no "=" */
};

static bool next_parameter(struct str *query, struct parameter *out)
{
    struct str item = STR_NONE, name;

    while (item.n == 0) {
        if (!str_next(query, '&', &item))
            return false;
    }
    if (str_cut(&item, '=', &name))
        *out = (struct parameter){.name = name, .value = item};
    else
        *out = (struct parameter){.name = item, .is_bare = true};
    return true;
}

/* As forms write it: '+' is a blank. */
static struct str decode(struct str s, struct arena *a)
{
    char *text = arena_alloc(a, s.n + 1);
    struct buf b;

    for (size_t i = 0; i < s.n; i++)
        text[i] = s.p[i] == '+' ? ' ' : s.p[i];
    buf_init(&b, SIZE_MAX);
    percent_decode((struct str){text, s.n}, &b);
    s = arena_str(a, buf_str(&b));
    buf_done(&b);
    return s;
}

bool request_parameter(struct str query, struct str name, struct arena *a, struct str *value)
{
    struct parameter p;

    while (next_parameter(&query, &p)) {
        if (str_eq(p.name, name)) {
            *value = decode(p.value, a);
            return true;
        }
    }
    return false;
}

/* Return the value as a body would have it, or NULL if it lacks one that it needs. */
static struct node *node_of(struct request_reader *reader, const struct request_member *m,
                            const struct parameter *p)
{
    const struct str text = decode(p->value, reader->arena);

    if (m->type != REQUEST_BOOL)
        return p->is_bare ? NULL : node_string(reader->arena, text);
    if (text.n == 0 && !p->is_bare) {
        if (!request_accepts_empty(m))
            return NULL;
        note_empty(reader, m);
    }
    if (text.n == 0 || str_has_word(m->takes_digits ? STR("true 1") : STR("true"), text))
        return node_bool(reader->arena, true);
    if (str_has_word(m->takes_digits ? STR("false 0") : STR("false"), text))
        return node_bool(reader->arena, false);
    return node_string(reader->arena, text);
}

/* A parameter may be repeated only with the same value, because handlers read the first. */
static int add_parameter(struct request_reader *reader, const struct request_member *m,
                         const struct parameter *p, struct node *all, struct err *err)
{
    const struct node *first = node_get(all, p->name);
    struct node *value = node_of(reader, m, p);

    if (!value)
        return refuse_empty(m, err);
    if (!first)
        node_set(all, p->name, value);
    else if (!node_eq(first, value))
        return err_set(err, ERR_INVALID, "%s is given twice", m->name);
    return 0;
}

int request_check_query(struct request_reader *reader, struct str query,
                        const struct request_member *members, void *out, struct err *err)
{
    struct node *all = node_new(reader->arena, NODE_MAP);
    struct parameter p;

    while (next_parameter(&query, &p)) {
        const struct request_member *m = find_member(members, p.name);

        if (!m && judge_unknown(reader, members, "query parameter", p.name, err))
            return -1;
        if (m && !reader->only_reads && add_parameter(reader, m, &p, all, err))
            return -1;
    }
    return request_check_object(reader, all, members, out, err);
}
