#include "cmd/agent/ports/port_owners.h"

#include "mesh/base/bounded.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

static const char *const guard_words[] = {
    [OWNER_OPEN] = "open", [OWNER_IN_STRICT_NAMESPACE] = "namespace", [OWNER_GUARDED] = "guarded"};

/* ---- the list ---- */

static struct port_owner copy_owner(struct port_owners *o, struct port_owner from)
{
    return (struct port_owner){arena_str(&o->arena, from.ns), arena_str(&o->arena, from.name)};
}

static void init(struct port_owners *o, size_t room, size_t written_room)
{
    *o = (struct port_owners){.room = room};
    arena_init(&o->arena);
    o->items = ARENA_ARRAY(&o->arena, room + 1, struct owned_port);
    o->written = ARENA_ARRAY(&o->arena, written_room + 1, struct written_service);
}

void port_owners_done(struct port_owners *o)
{
    arena_done(&o->arena);
}

static struct owned_port *add(struct port_owners *o, struct owned_port p)
{
    p.owner = copy_owner(o, p.owner);
    p.heir = copy_owner(o, p.heir);
    NEXT_SLOT(o->items, o->count, o->room) = p;
    return &o->items[o->count - 1];
}

struct owned_port *port_owners_find(const struct port_owners *o, uint16_t port)
{
    for (size_t i = 0; i < o->count; i++) {
        if (o->items[i].port == port)
            return &o->items[i];
    }
    return NULL;
}

struct owned_port *port_owners_assign(struct port_owners *o, uint16_t port, struct port_owner owner)
{
    struct owned_port *p = port_owners_find(o, port);

    if (!p)
        return add(o, (struct owned_port){.port = port, .owner = owner});
    *p = (struct owned_port){
        .port = port, .owner = copy_owner(o, owner), .is_guarded = p->is_guarded};
    return p;
}

/* ---- edits ---- */

struct edit {
    const struct written_service *before, *now;
    size_t before_count, now_count;
};

/* `port` may be NULL. */
static bool has_service(const struct written_service *list, size_t count, struct port_owner name,
                        const uint16_t *port)
{
    for (size_t i = 0; i < count; i++) {
        if (port_owner_eq(list[i].name, name) && (!port || list[i].port == *port))
            return true;
    }
    return false;
}

/* Is the service new, or has it come from `port`? One that has left another port has only moved. */
static bool may_inherit(const struct edit *e, const struct written_service *s, uint16_t port)
{
    if (has_service(e->before, e->before_count, s->name, &s->port))
        return false;
    for (const struct written_service *b = e->before; b < e->before + e->before_count; b++) {
        if (port_owner_eq(b->name, s->name) && b->port != port &&
            !has_service(e->now, e->now_count, b->name, &b->port))
            return false;
    }
    return true;
}

static void find_heir(const struct edit *e, struct owned_port *p)
{
    const struct port_owner last = p->heir.name.n ? p->heir : p->owner;

    if (!has_service(e->before, e->before_count, last, NULL) ||
        has_service(e->now, e->now_count, last, NULL))
        return;
    /* The rules of an heir go with it, so its verdict stays like that of the owner. */
    if (p->heir.name.n && p->is_guarded && p->guard == OWNER_OPEN)
        p->guard = OWNER_GUARDED;
    p->heir = (struct port_owner){0};
    for (const struct written_service *s = e->now; s < e->now + e->now_count; s++) {
        if (!may_inherit(e, s, p->port))
            continue;
        p->has_any_heir |= p->heir.name.n && !port_owner_eq(p->heir, s->name);
        p->heir = p->has_any_heir ? (struct port_owner){0} : s->name;
        p->has_moved = true;
    }
}

void port_owners_follow(struct port_owners *o, const struct written_service *now, size_t count,
                        size_t more)
{
    const struct edit edit = {o->written, now, o->written_count, count};
    struct port_owners next;

    init(&next, o->count + more, count);
    for (size_t i = 0; i < o->count; i++) {
        struct owned_port p = o->items[i];

        find_heir(&edit, &p);
        (void)add(&next, p);
    }
    for (size_t i = 0; i < count; i++)
        next.written[i] = (struct written_service){copy_owner(&next, now[i].name), now[i].port};
    next.written_count = count;
    next.is_complete = o->is_complete;
    port_owners_done(o);
    *o = next;
}

/* ---- as JSON ----
 *
 * One list has both the ports and the written services, which have no member "port". */

static struct port_owner read_owner(const struct node *n, const char *ns, const char *name)
{
    return (struct port_owner){node_text(n, ns), node_text(n, name)};
}

static struct owned_port read_port(const struct node *n, uint16_t port)
{
    struct owned_port p = {.port = port,
                           .owner = read_owner(n, "namespace", "name"),
                           .heir = read_owner(n, "heirNamespace", "heir"),
                           .guard = OWNER_GUARDED,
                           .has_any_heir = node_is_true(n, "anyHeir"),
                           .is_declared = node_is_true(n, "declared"),
                           .has_moved = node_is_true(n, "moved"),
                           .is_guarded = !node_is_true(n, "open")};

    for (enum owner_guard g = OWNER_OPEN; g < OWNER_GUARDED; g++) {
        if (str_eq(node_text(n, "rules"), str_from(guard_words[g])))
            p.guard = g;
    }
    return p;
}

void port_owners_read(struct port_owners *o, const struct node *root)
{
    const size_t room = root ? root->count : 0;
    uint64_t port;

    init(o, room, room);
    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        o->is_complete |= node_is_true(n, "complete");
        if (str_uint(node_text(n, "port"), 1, UINT16_MAX, &port)) {
            if (!port_owners_find(o, (uint16_t)port))
                (void)add(o, read_port(n, (uint16_t)port));
        } else if (str_uint(node_text(n, "at"), 0, UINT16_MAX, &port)) {
            NEXT_SLOT(o->written, o->written_count, room) = (struct written_service){
                copy_owner(o, read_owner(n, "namespace", "service")), (uint16_t)port};
        }
    }
    if (o->written_count > 0)
        return;
    for (const struct owned_port *p = o->items; p < o->items + o->count; p++) {
        if (p->is_declared && !p->has_moved)
            NEXT_SLOT(o->written, o->written_count, room) =
                (struct written_service){p->owner, p->port};
    }
}

void port_owners_write(const struct port_owners *o, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_array(&w, NULL);
    for (const struct owned_port *p = o->items; p < o->items + o->count; p++) {
        json_object(&w, NULL);
        json_uint(&w, "port", p->port);
        json_str(&w, "namespace", p->owner.ns);
        json_str(&w, "name", p->owner.name);
        json_cstr(&w, "rules", guard_words[p->guard]);
        json_str_if(&w, "heirNamespace", p->heir.ns);
        json_str_if(&w, "heir", p->heir.name);
        json_flag(&w, "anyHeir", p->has_any_heir);
        json_bool(&w, "declared", p->is_declared);
        json_bool(&w, "moved", p->has_moved);
        json_flag(&w, "open", !p->is_guarded);
        json_end(&w);
    }
    for (const struct written_service *s = o->written; s < o->written + o->written_count; s++) {
        json_object(&w, NULL);
        json_str(&w, "namespace", s->name.ns);
        json_str(&w, "service", s->name.name);
        json_uint(&w, "at", s->port);
        json_end(&w);
    }
    json_object(&w, NULL);
    json_flag(&w, "complete", o->is_complete);
    json_end(&w);
    json_end(&w);
}
