#include "mesh/catalog/service_row.h"

#include "mesh/base/limits.h"
#include "mesh/catalog/parts.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/member_table.h"

enum { HAS_IP4 = 1, HAS_IP6 = 2, IS_EXTERNAL = 4, IS_EXPORTED = 8 /* explicitly */ };

static const char *const member_lists[] = {"strict", "permissive"};

/* ---- bytes ---- */

static void put_bytes(struct buf *b, const void *p, size_t n)
{
    buf_add(b, (struct str){p, n});
}

/* A longer string is truncated, which keeps its resource from being packed. */
static void put_text(struct buf *b, struct str text)
{
    text = str_sub(text, 0, UINT8_MAX);
    buf_addc(b, (char)text.n);
    buf_add(b, text);
}

static void put_ip(struct buf *b, const struct addr *a)
{
    put_bytes(b, a->ip, a->family == 6 ? 16 : 4);
}

static struct str read_slice(struct str *row, size_t n)
{
    struct str head = {row->p, n};

    assert(n <= row->n);
    *row = (struct str){row->p + n, row->n - n};
    return head;
}

static void read_bytes(struct str *row, void *to, size_t n)
{
    memcpy(to, read_slice(row, n).p, n);
}

static uint8_t read_byte(struct str *row)
{
    return (uint8_t)*read_slice(row, 1).p;
}

static struct str read_text(struct str *row)
{
    size_t n = read_byte(row);

    return read_slice(row, n);
}

static struct addr read_ip(struct str *row, uint8_t family)
{
    struct addr a = {.family = family};

    read_bytes(row, a.ip, family == 6 ? 16 : 4);
    return a;
}

/* ---- keys ---- */

/* Every row is unpacked when a service is added or removed, so printf is avoided. */
static struct str join(struct arena *a, const struct str *parts, size_t count)
{
    size_t n = 0;
    char *text;

    for (size_t i = 0; i < count; i++)
        n += parts[i].n;
    text = arena_alloc(a, n + 1);
    n = 0;
    for (size_t i = 0; i < count; i++) {
        if (parts[i].n)
            memcpy(text + n, parts[i].p, parts[i].n);
        n += parts[i].n;
    }
    text[n] = '\0';
    return (struct str){text, n};
}

#define JOIN(a, ...)                                                                               \
    join(a, (const struct str[]){__VA_ARGS__},                                                     \
         sizeof((const struct str[]){__VA_ARGS__}) / sizeof(struct str))

struct str service_row_key(struct str service, struct str domain, struct arena *a)
{
    struct str rest = service, ns, label, key;
    size_t at;

    if (str_has(service, '\0') || !str_cut(&rest, '/', &ns) || !str_cut(&rest, '.', &label) ||
        rest.n == 0)
        return STR_NONE;
    if (str_eq(rest, JOIN(a, ns, STR(".svc."), domain)))
        rest = STR_NONE;
    else if (str_find(rest, STR(".svc."), &at))
        return STR_NONE;
    key = JOIN(a, label, STR("\0"), ns, STR("\0"), rest);
    return key.n <= PACKED_KEY_MAX ? key : STR_NONE;
}

bool service_row_has_short_names(struct str key)
{
    return key.p[key.n - 1] == '\0';
}

static void fill_names(struct str key, struct str domain, struct arena *a, struct service *s)
{
    struct str rest = key, label = STR_NONE;

    (void)str_cut(&rest, '\0', &label); /* a key has two NULs */
    (void)str_cut(&rest, '\0', &s->ns);
    s->key = rest.n ? JOIN(a, s->ns, STR("/"), label, STR("."), rest)
                    : JOIN(a, s->ns, STR("/"), label, STR("."), s->ns, STR(".svc."), domain);
    s->fqdn = str_sub(s->key, s->ns.n + 1, s->key.n);
    s->name = rest.n ? s->fqdn : label;
}

/* ---- services ---- */

static bool encode_service(struct str key, const struct resource *r, struct arena *a, struct buf *b)
{
    struct service s = {0};

    if (!catalog_read_service(r, a, &s) || !directory_accepts(&s) || s.yields_name ||
        s.session_cookie.n || s.session_header.n || s.routed_count)
        return false;
    buf_addc(b, (char)((s.vip4.family ? HAS_IP4 : 0) | (s.vip6.family ? HAS_IP6 : 0) |
                       (s.is_external ? IS_EXTERNAL : 0) | (s.export_to.n ? IS_EXPORTED : 0)));
    if (s.vip4.family)
        put_bytes(b, s.vip4.ip, 4);
    if (s.vip6.family)
        put_bytes(b, s.vip6.ip, 16);
    if (!service_row_has_short_names(key))
        put_bytes(b, &s.since_s, sizeof(s.since_s));
    for (size_t i = 0; i < s.port_count; i++) {
        put_bytes(b, &s.ports[i].number, sizeof(uint16_t));
        put_bytes(b, &s.ports[i].target_port, sizeof(uint16_t));
        put_text(b, s.ports[i].name);
        put_text(b, s.ports[i].protocol);
    }
    return true;
}

static struct service_port read_port(struct str *row)
{
    struct service_port p = {0};

    read_bytes(row, &p.number, sizeof(p.number));
    read_bytes(row, &p.target_port, sizeof(p.target_port));
    p.name = read_text(row);
    p.protocol = read_text(row);
    return p;
}

struct service *service_row_service(struct str key, struct str value, struct str domain,
                                    struct arena *a)
{
    struct service *s = ARENA_NEW(a, struct service);
    const uint64_t digest = str_hash(key) + 3 * str_hash(value);
    uint8_t flags = read_byte(&value);

    fill_names(key, domain, a, s);
    s->digest = digest;
    s->is_external = flags & IS_EXTERNAL;
    s->export_to = flags & IS_EXPORTED ? STR("*") : STR_NONE;
    if (flags & HAS_IP4)
        s->vip4 = read_ip(&value, 4);
    if (flags & HAS_IP6)
        s->vip6 = read_ip(&value, 6);
    if (!service_row_has_short_names(key))
        read_bytes(&value, &s->since_s, sizeof(s->since_s));
    for (struct str rest = value; rest.n; s->port_count++)
        (void)read_port(&rest);
    s->ports = ARENA_ARRAY(a, s->port_count, struct service_port);
    for (size_t i = 0; i < s->port_count; i++)
        s->ports[i] = read_port(&value);
    return s;
}

/* ---- members ---- */

static bool encode_addresses(const struct node *list, struct buf *b)
{
    uint32_t count = 0;
    struct addr at;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        count++;
    put_bytes(b, &count, sizeof(count));
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (!addr_parse(n->text, &at))
            return false;
        buf_addc(b, (char)at.family);
        put_ip(b, &at);
        put_bytes(b, &at.port, sizeof(at.port));
    }
    return true;
}

static bool encode_members(const struct resource *r, struct arena *a, struct buf *b)
{
    struct node *root;
    struct err ignored; /* catalog_read() reports it */

    if (json_read((struct str){r->json, r->n}, a, &root, &ignored))
        return false;
    for (const struct node *identity = root->first; identity; identity = identity->next) {
        put_text(b, identity->key);
        buf_addc(b, (char)node_is_true(identity, "selected"));
        for (size_t i = 0; i < COUNT(member_lists); i++) {
            if (!encode_addresses(node_get(identity, str_from(member_lists[i])), b))
                return false;
        }
    }
    return true;
}

static uint32_t read_count(struct str *row)
{
    uint32_t count;

    read_bytes(row, &count, sizeof(count));
    return count;
}

static struct addr read_address(struct str *row)
{
    uint8_t family = read_byte(row);
    struct addr at = read_ip(row, family);

    read_bytes(row, &at.port, sizeof(at.port));
    return at;
}

void service_row_members(struct str key, struct str value, struct str domain,
                         struct member_table *to)
{
    _Alignas(max_align_t) char room[2 * PACKED_KEY_MAX];
    struct service names = {0};
    struct arena a;

    arena_init_with(&a, room, sizeof(room));
    fill_names(key, domain, &a, &names);
    while (value.n) {
        struct member_address m = {.identity = read_text(&value), .service = names.key};

        m.is_selected = read_byte(&value);
        for (size_t i = 0; i < COUNT(member_lists); i++) {
            m.is_strict = i == 0;
            for (uint32_t left = read_count(&value); left > 0; left--) {
                m.at = read_address(&value);
                member_table_add(to, &m);
            }
        }
    }
    arena_done(&a);
}

static void write_addresses(struct str *value, const char *name, struct json_writer *w)
{
    char text[ADDR_TEXT_MAX];

    json_array(w, name);
    for (uint32_t left = read_count(value); left > 0; left--) {
        struct addr at = read_address(value);

        json_cstr(w, NULL, addr_format(&at, text));
    }
    json_end(w);
}

/* The result equals that of catalog_write_members(). */
static void write_members(struct str value, struct buf *json)
{
    struct json_writer w = json_writer(json);

    json_object(&w, NULL);
    while (value.n) {
        bool is_selected;

        json_key(&w, read_text(&value));
        is_selected = read_byte(&value);
        json_object(&w, NULL);
        write_addresses(&value, "strict", &w);
        write_addresses(&value, "permissive", &w);
        json_flag(&w, "selected", is_selected);
        json_end(&w);
    }
    json_end(&w);
}

/* ---- resources ---- */

struct str service_row_resource(enum service_table_part table, struct str key, struct str value,
                                struct str domain, struct arena *a, struct buf *json)
{
    struct service names = {0};
    const struct service *s;

    if (table == SERVICE_TABLE_MEMBERS) {
        fill_names(key, domain, a, &names);
        write_members(value, json);
        return JOIN(a, STR("members/"), names.key);
    }
    s = service_row_service(key, value, domain, a);
    catalog_write_service(s, json);
    return JOIN(a, STR("service/"), s->key);
}

bool service_row_encode(enum service_table_part table, struct str key, const struct resource *r,
                        struct str domain, struct arena *a, struct str *value)
{
    struct buf row, json;
    struct arena nodes;
    bool fits;

    arena_init(&nodes);
    buf_init(&row, LIMIT_RESOURCE_BYTES);
    buf_init(&json, LIMIT_RESOURCE_BYTES);
    fits = (table == SERVICE_TABLE_MEMBERS ? encode_members(r, &nodes, &row)
                                           : encode_service(key, r, &nodes, &row)) &&
           !row.failed;
    if (fits)
        fits = str_eq(service_row_resource(table, key, buf_str(&row), domain, &nodes, &json),
                      resource_key(r)) &&
               resource_is(r, buf_str(&json));
    if (fits)
        *value = arena_str(a, buf_str(&row));
    buf_done(&json);
    buf_done(&row);
    arena_done(&nodes);
    return fits;
}
