/* The JWT rules and AuthorizationPolicies of a listener are a part of their own, which all
 * listeners with the same documents share: the ports of a service, the services of a namespace, and
 * the servers of a gateway. The part is a listener that has nothing else.
 */
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include "mesh/catalog/catalog.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/snapshot_print.h"

static void add_address(struct buf *key, const void *p)
{
    buf_add(key, (struct str){(const char *)&p, sizeof(p)});
}

static void add_selecting(struct compiler *b, struct object *const *list, size_t count,
                          const struct local_service *s, struct buf *key)
{
    const struct shared_port port = shared_port_of(b, s);

    for (size_t i = 0; i < count; i++) {
        if (!shared_port_is_target(&port, list[i]->meta.ns, catalog_policy_target(list[i])))
            continue;
        add_address(key, list[i]);
        inputs_digest(&b->inputs, list[i]->digest);
    }
    inputs_number(&b->inputs, 0);
}

/* Are its rules more than those of its documents? */
static bool is_special(const struct local_service *s)
{
    return s->lacks_rules || s->successor || s->former_port ||
           container_port_named(&s->labels, s->port) != s->port;
}

/* Write all that the rules depend on: into `key` for this compilation, and into the inputs for the
 * next. */
static void describe(struct compiler *b, const struct local_service *s, const struct listener *l,
                     struct buf *key)
{
    buf_printf(key, "%d%d", listener_may_carry(l, false), listener_may_carry(l, true));
    inputs_begin(&b->inputs, "common rules", buf_str(key));
    add_address(key, is_special(s) ? s : NULL);
    inputs_digest(&b->inputs, is_special(s) ? b->service_digest : 1);
    add_selecting(b, b->authentications, b->authentication_count, s, key);
    add_selecting(b, b->authorizations, b->authorization_count, s, key);
    if (s->successor)
        add_selecting(b, b->authorizations, b->authorization_count, s->successor, key);
}

/* An equal part of the previous snapshot is taken instead, so that listeners compare quickly. */
static struct listener *settle(struct compiler *b, struct listener *made)
{
    struct listener *former = reuse_find_common(b->reuse, made->name);

    if (former && members_equal(&snapshot_listener_shape, former, made))
        return part_instead(&former->part, &made->part);
    for (size_t i = 0; i < made->policy_count; i++)
        policy_set_index(&made->policies[i], &made->part.arena);
    return made;
}

static struct listener *make(struct compiler *b, const struct local_service *s,
                             const struct listener *l)
{
    struct reuse_mark mark;
    struct listener *made = reuse_find(b->reuse, &b->inputs, &mark);

    if (made)
        return made;
    made = compile_new_listener(
        arena_printf(&b->tmp, "%.*s %u %d", STR_ARG(s->key), l->at.port, (int)l->protocol), l->kind,
        l->protocol, &l->at);
    compile_tokens(b, s, made);
    if (s->successor && made->token_count == 0)
        compile_tokens(b, s->successor, made);
    compile_authorization(b, s, made);
    reuse_end(b->reuse, &mark, &made->part);
    return settle(b, made);
}

struct listener *compile_common_rules(struct compiler *b, const struct local_service *s,
                                      const struct listener *l)
{
    struct listener *common;
    struct buf key;

    buf_init(&key, SIZE_MAX / 2);
    describe(b, s, l, &key);
    common = map_get(&b->common_rules, buf_str(&key));
    if (!common) {
        common = make(b, s, l);
        map_put(&b->common_rules, buf_str(&key), common);
    }
    buf_done(&key);
    reuse_read_part(b->reuse, &common->part);
    return common;
}

void compile_take_common_rules(struct listener *l, struct listener *common)
{
    l->common = part_ref(common);
    l->tokens = common->tokens;
    l->token_count = common->token_count;
    l->policies = common->policies;
    l->policy_count = common->policy_count;
}

void compile_drop_common_rules(struct compiler *b)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&b->common_rules, &i));)
        part_unref(e->value);
    map_done(&b->common_rules);
}
