#include "store/records/row.h"

#include "mesh/format/json.h"

struct json_writer *row_begin(struct row_writer *r, size_t max_bytes)
{
    *r = (struct row_writer){0};
    buf_init(&r->text, max_bytes);
    r->json = json_writer(&r->text);
    json_object(&r->json, NULL);
    return &r->json;
}

struct str row_end(struct row_writer *r, struct arena *a)
{
    struct str s;

    json_end(&r->json);
    r->is_cut = r->text.failed;
    s = arena_str(a, buf_str(&r->text));
    buf_done(&r->text);
    return s;
}

struct str row_of_str(struct arena *a, const char *name, struct str value)
{
    struct row_writer row;

    json_str(row_begin(&row, SIZE_MAX / 2), name, value);
    return row_end(&row, a);
}

struct str row_of_int(struct arena *a, const char *name, int64_t value)
{
    struct row_writer row;

    json_int(row_begin(&row, SIZE_MAX / 2), name, value);
    return row_end(&row, a);
}

int row_parse(struct str text, const char *what, struct arena *a, struct node **out,
              struct err *err)
{
    struct err bad;

    if (json_read(text, a, out, &bad) || (*out)->kind != NODE_MAP)
        return err_set(err, ERR_IO, "the database is damaged: %s cannot be read; restore a backup",
                       what);
    return 0;
}

int64_t row_number(const struct node *map, const char *name)
{
    int64_t n = 0;

    if (!str_int(node_text(map, name), INT64_MIN, INT64_MAX, &n))
        return 0;
    return n;
}

struct str row_number_key(struct arena *a, const char *prefix, int64_t n)
{
    return arena_printf(a, "%s%020lld", prefix, (long long)n);
}

int row_commit(struct store *s, const struct store_txn *t, const char *conflict, struct err *err)
{
    struct store_result result;

    if (store_commit(s, t, &result, err))
        return -1;
    if (!result.succeeded)
        return err_set(err, ERR_CONFLICT, "%s", conflict);
    return 0;
}
