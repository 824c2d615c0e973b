#include "cmd/modules/docker/agent/mislabelled.h"

#include "mesh/base/bounded.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/selectors.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"
#include "mesh/snapshot/snapshot.h"

#define TYPOS_MAX    3u
#define SERVICE_KEY  STR(CONTAINER_LABEL_PREFIX "service")
#define VERSION_KEY  STR(CONTAINER_LABEL_PREFIX "version")
#define LABEL_PREFIX STR(CONTAINER_LABEL_PREFIX "label.")

/* ---- what was meant ---- */

/* The label whose key is closest to weft.service, or NULL. */
static const struct node *find_service_label(const struct container *x)
{
    const struct node *best = NULL;
    size_t least = TYPOS_MAX + 1;

    for (const struct node *n = x->labels->first; n; n = n->next) {
        const size_t distance = str_distance(n->key, SERVICE_KEY, TYPOS_MAX);

        if (distance < least) {
            least = distance;
            best = n;
        }
    }
    return best;
}

static struct container_service split_name(struct str text)
{
    struct container_service s = {.ns = STR("default"), .name = str_trim(text)};

    if (str_has(s.name, '/'))
        (void)str_cut(&s.name, '/', &s.ns);
    return s;
}

/* Reads [NAMESPACE/]NAME[:PORT], and ignores what follows the digits of the port. */
static struct container_service read_value(struct str text)
{
    struct container_service s;
    struct str name;
    uint64_t port;
    size_t n = 0;

    if (!str_has(text, ':') || !str_cut(&text, ':', &name))
        return split_name(text);
    s = split_name(name);
    text = str_trim(text);
    while (n < text.n && text.p[n] >= '0' && text.p[n] <= '9')
        n++;
    if (str_uint(str_sub(text, 0, n), 1, UINT16_MAX, &port))
        s.port = (uint16_t)port;
    return s;
}

/* The allowed name that is closest to the written one, which may have a typo in every third letter.
 * If only one is allowed, it is that. */
static struct container_service correct_name(struct container_service written, struct str allowed)
{
    const size_t typos_max = MIN(written.name.n / 3, (size_t)TYPOS_MAX);
    const bool has_choice = str_has(allowed, ',');
    struct container_service best = written;
    size_t least = SIZE_MAX;

    for (struct str item; str_next(&allowed, ',', &item);) {
        struct container_service s = split_name(item);
        size_t typos, distance;

        if (str_eq(s.ns, STR("*")) || str_eq(str_trim(item), STR("*")))
            s.ns = written.ns;
        if (str_eq(s.name, STR("*")))
            s.name = written.name;
        typos = str_distance(s.name, written.name, TYPOS_MAX);
        distance = 2 * typos + str_distance(s.ns, written.ns, TYPOS_MAX);
        if ((typos <= typos_max || !has_choice) && distance < least && identity_label_ok(s.ns) &&
            identity_label_ok(s.name)) {
            least = distance;
            best = (struct container_service){s.ns, s.name, written.port};
        }
    }
    return best;
}

static struct labels read_labels(const struct container *x, struct str name, struct arena *a)
{
    const size_t room = x->labels->count + 1;
    struct labels l = {ARENA_ARRAY(a, room, struct label), 0};

    for (const struct node *n = x->labels->first; n; n = n->next) {
        struct str key = str_eq(n->key, VERSION_KEY) ? STR("version") : STR_NONE;

        if (str_starts(n->key, LABEL_PREFIX))
            key = str_sub(n->key, LABEL_PREFIX.n, n->key.n);
        if (key.n > 0 && container_label_is_known(n->key) && !labels_have_key(&l, key))
            NEXT_SLOT(l.items, l.count, room) =
                (struct label){arena_str(a, key), arena_str(a, n->text)};
    }
    if (!labels_have_key(&l, STR("app")))
        NEXT_SLOT(l.items, l.count, room) = (struct label){STR("app"), name};
    return l;
}

void mislabelled_add_port(struct mislabelled *m, uint16_t port)
{
    for (size_t i = 0; i < m->port_count; i++) {
        if (m->ports[i] == port)
            return;
    }
    if (port && m->port_count < COUNT(m->ports))
        NEXT_SLOT(m->ports, m->port_count, COUNT(m->ports)) = port;
}

struct mislabelled mislabelled_read(const struct container *x, struct str allowed, struct arena *a)
{
    const struct node *label = find_service_label(x);
    const struct container_service written = read_value(label ? label->text : STR_NONE);
    const struct container_service s = correct_name(written, allowed);
    struct mislabelled m = {.meant = {.ns = arena_str(a, s.ns), .name = arena_str(a, s.name)}};

    m.meant.labels = read_labels(x, m.meant.name, a);
    /* A correct name without a port stands for a container that only calls. */
    if (label && !str_has(label->text, ':') && str_eq(s.name, written.name))
        return m;
    mislabelled_add_port(&m, s.port);
    for (size_t i = 0; i < x->binding_count; i++)
        mislabelled_add_port(&m, x->bindings[i].port);
    return m;
}

void mislabelled_write_section(const struct mislabelled *m, const struct container *x,
                               struct buf *out)
{
    char text[ADDR_TEXT_MAX];

    /* A section without a port must name callers. They are dropped again. */
    buf_printf(out, "[service %.*s]\nnamespace = %.*s\ninstance = %.*s\ncontainers = %s\n",
               STR_ARG(m->meant.name), STR_ARG(m->meant.ns), STR_ARG(x->id),
               x->address_count > 0 ? addr_format_ip(&x->addresses[0], text) : "127.0.0.1");
    for (size_t i = 0; i < m->meant.labels.count; i++) {
        const struct label *l = &m->meant.labels.items[i];
        struct json_writer w = json_writer(out);

        buf_printf(out, "label.%.*s = ", STR_ARG(l->key));
        json_str(&w, NULL, l->value);
        buf_addc(out, '\n');
    }
}

/* ---- its rules ---- */

bool mislabelled_is_guarded(const struct mislabelled *m, const struct catalog *c)
{
    for (size_t i = 0; i < m->port_count; i++) {
        if (catalog_mtls_mode(c->objects, c->object_count, c->root_namespace, m->meant.ns,
                              &m->meant.labels, m->ports[i]) == MTLS_STRICT)
            return true;
    }
    for (size_t i = 0; i < c->object_count; i++) {
        if (selectors_may_guard(c, c->objects[i], &m->meant))
            return true;
    }
    return false;
}
