#include "mesh/format/members.h"

#include <string.h>

/* ---- values ---- */

static const void *pointer_at(const void *at)
{
    const void *p;

    memcpy(&p, at, sizeof(p));
    return p;
}

static int64_t number_at(const struct member *m, const void *at)
{
    int64_t wide;

    switch (m->bytes) {
    case sizeof(uint8_t):
        return *(const uint8_t *)at;
    case sizeof(uint16_t):
        return *(const uint16_t *)at;
    case sizeof(uint32_t):
        return m->is_signed ? *(const int32_t *)at : (int64_t)(*(const uint32_t *)at);
    default:
        memcpy(&wide, at, sizeof(wide));
        return wide;
    }
}

static const void *value_of(const struct member *m, const void *base)
{
    const void *at = (const char *)base + m->at;

    return m->place == PLACE_HERE ? at : pointer_at(at);
}

static size_t count_of(const struct member *m, const void *base)
{
    return *(const size_t *)(const void *)((const char *)base + m->count_at);
}

static bool is_list(const struct member *m)
{
    return m->place == PLACE_LIST || m->place == PLACE_POINTERS;
}

static bool is_unset(const struct member *m, const void *base)
{
    const void *at = value_of(m, base);

    if (is_list(m))
        return count_of(m, base) == 0;
    if (!at)
        return true;
    switch (m->kind) {
    case AS_TEXT:
        return ((const struct str *)at)->n == 0;
    case AS_REAL:
        return *(const double *)at == 0;
    case AS_ADDR:
        return ((const struct addr *)at)->family == 0;
    case AS_CUSTOM:
        return m->custom->is_unset(at);
    case AS_OBJECT:
        for (size_t i = 0; i < m->of->count; i++) {
            if (!is_unset(&m->of->rows[i], at))
                return false;
        }
        return true;
    case AS_BOOL:
    case AS_NUMBER:
    case AS_NAME:
    case AS_BITS:
    case AS_SUBNET:
        break;
    }
    return number_at(m, at) == 0;
}

/* ---- printing ---- */

static void print_bits(struct json_writer *w, const struct member *m, uint64_t bits)
{
    json_array(w, NULL);
    for (size_t i = 0; m->names[i]; i++) {
        if (bits >> i & 1)
            json_cstr(w, NULL, m->names[i]);
    }
    json_end(w);
}

static void print_addr(struct json_writer *w, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    json_cstr(w, NULL, a->family ? addr_format(a, text) : "");
    json_uint(w, "port", a->port);
}

static void print_subnet(struct json_writer *w, const struct cidr *c)
{
    char text[ADDR_TEXT_MAX];

    json_strf(w, NULL, "%s/%u", addr_format_ip(&c->base, text), c->bits);
}

static void print_value(struct json_writer *w, const struct member *m, const void *at)
{
    switch (m->kind) {
    case AS_TEXT:
        json_str(w, NULL, *(const struct str *)at);
        break;
    case AS_BOOL:
        json_bool(w, NULL, *(const bool *)at);
        break;
    case AS_NUMBER:
        json_int(w, NULL, number_at(m, at));
        break;
    case AS_REAL:
        json_real_exact(w, NULL, *(const double *)at);
        break;
    case AS_NAME:
        json_cstr(w, NULL, m->names[number_at(m, at)]);
        break;
    case AS_BITS:
        print_bits(w, m, (uint64_t)number_at(m, at));
        break;
    case AS_ADDR:
        print_addr(w, at);
        break;
    case AS_SUBNET:
        print_subnet(w, at);
        break;
    case AS_OBJECT:
        members_print(w, m->of, at);
        break;
    case AS_CUSTOM:
        m->custom->print(w, at);
        break;
    }
}

static void print_list(struct json_writer *w, const struct member *m, const void *base)
{
    const char *at = value_of(m, base);

    json_array(w, NULL);
    for (size_t i = 0; i < count_of(m, base); i++, at += m->bytes)
        print_value(w, m, m->place == PLACE_POINTERS ? pointer_at(at) : at);
    json_end(w);
}

static void print_row(struct json_writer *w, const struct member *m, const void *base)
{
    if ((m->is_optional && is_unset(m, base)) || (m->place == PLACE_POINTER && !value_of(m, base)))
        return;
    if (!m->name) {
        members_print_rows(w, m->of, value_of(m, base));
        return;
    }
    json_key(w, str_from(m->name));
    if (m->is_secret)
        json_cstr(w, NULL, MEMBER_REDACTED);
    else if (is_list(m))
        print_list(w, m, base);
    else
        print_value(w, m, value_of(m, base));
}

void members_print_rows(struct json_writer *w, const struct shape *s, const void *base)
{
    for (size_t i = 0; i < s->count; i++)
        print_row(w, &s->rows[i], base);
}

void members_print(struct json_writer *w, const struct shape *s, const void *base)
{
    json_object(w, NULL);
    members_print_rows(w, s, base);
    json_end(w);
}

/* ---- comparing ---- */

static bool are_printed_alike(const struct custom *c, const void *a, const void *b)
{
    struct buf x, y;
    struct json_writer to_x = json_writer(&x), to_y = json_writer(&y);
    bool alike;

    buf_init(&x, SIZE_MAX / 2);
    buf_init(&y, SIZE_MAX / 2);
    c->print(&to_x, a);
    c->print(&to_y, b);
    alike = str_eq(buf_str(&x), buf_str(&y));
    buf_done(&x);
    buf_done(&y);
    return alike;
}

static bool values_equal(const struct member *m, const void *a, const void *b)
{
    const struct cidr *x = a, *y = b;

    switch (m->kind) {
    case AS_TEXT:
        return str_eq(*(const struct str *)a, *(const struct str *)b);
    case AS_BOOL:
    case AS_NUMBER:
    case AS_REAL:
    case AS_NAME:
    case AS_BITS:
        return memcmp(a, b, m->bytes) == 0;
    case AS_ADDR:
        return addr_eq(a, b);
    case AS_SUBNET:
        return x->bits == y->bits && addr_eq(&x->base, &y->base);
    case AS_OBJECT:
        return members_equal(m->of, a, b);
    case AS_CUSTOM:
        return m->custom->are_equal ? m->custom->are_equal(a, b) : are_printed_alike(m->custom, a, b);
    }
    return false;
}

static bool lists_equal(const struct member *m, const void *a, const void *b)
{
    const char *x = value_of(m, a), *y = value_of(m, b);
    size_t count = count_of(m, a);

    if (count != count_of(m, b))
        return false;
    if (x == y) /* a list that both share */
        return true;
    for (size_t i = 0; i < count; i++, x += m->bytes, y += m->bytes) {
        if (m->place == PLACE_POINTERS ? !members_equal(m->of, pointer_at(x), pointer_at(y)) : !values_equal(m, x, y))
            return false;
    }
    return true;
}

bool members_equal(const struct shape *s, const void *a, const void *b)
{
    for (size_t i = 0; a != b && i < s->count; i++) {
        const struct member *m = &s->rows[i];
        const void *x = value_of(m, a), *y = value_of(m, b);

        if (is_list(m) ? !lists_equal(m, a, b) : x != y && (!x || !y || !values_equal(m, x, y)))
            return false;
    }
    return true;
}
