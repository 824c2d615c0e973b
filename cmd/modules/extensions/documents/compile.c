/* Compile TrafficExtensions and WasmPlugins (mesh/snapshot/extension.h). Matching is done here: a
 * listener gets the extensions for its workload, port and direction.
 */
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include <stdlib.h>
#include <string.h>

#include "cmd/modules/extensions/documents/parts.h"
#include "mesh/base/bounded.h"
#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/extension.h"

#define CONFIG_BYTES (4u << 20) /* of pluginConfig as JSON: more than a document holds */

/* A document that has code, of either kind. */
struct candidate {
    const struct object *object;
    struct traffic_extension spec;
    enum extension_phase phase;
    struct extension *made; /* shared by all listeners; NULL until one needs it */
};

/* In the order in which requests pass them. */
struct candidates {
    struct candidate *items;
    size_t count;
};

/* ---- documents ---- */

static enum extension_phase phase_of(const struct object *o, enum plugin_phase p)
{
    static const enum extension_phase phases[] = {[PHASE_UNSPECIFIED] = EXTENSION_LAST,
                                                  [PHASE_AUTHN] = EXTENSION_AUTHN,
                                                  [PHASE_AUTHZ] = EXTENSION_AUTHZ,
                                                  [PHASE_STATS] = EXTENSION_STATS};

    if (extension_annotation_is_true(&o->meta, BACKGROUND_ANNOTATION))
        return EXTENSION_BACKGROUND;
    return extension_annotation_is_true(&o->meta, FIRST_ANNOTATION) ? EXTENSION_FIRST : phases[p];
}

/* By phase, then the higher priority, then "name.namespace", as in Istio. */
static int compare_candidates(const void *x, const void *y)
{
    const struct candidate *a = x, *b = y;
    int names;

    if (a->phase != b->phase)
        return a->phase < b->phase ? -1 : 1;
    if (a->spec.priority != b->spec.priority)
        return a->spec.priority > b->spec.priority ? -1 : 1;
    names = str_cmp(a->object->meta.name, b->object->meta.name);
    return names ? names : str_cmp(a->object->meta.ns, b->object->meta.ns);
}

void *extensions_compile_begin(struct compiler *b)
{
    struct candidates *all = ARENA_NEW(&b->tmp, struct candidates);

    for (size_t i = 0; i < b->c->object_count; i++) {
        const struct object *o = b->c->objects[i];
        struct traffic_extension t;

        if (!is_extension(o))
            continue;
        t = extension_of(o);
        if (!all->items)
            all->items = ARENA_ARRAY(&b->tmp, b->c->object_count, struct candidate);
        NEXT_SLOT(all->items, all->count, b->c->object_count) =
            (struct candidate){o, t, phase_of(o, t.phase), NULL};
    }
    if (all->count > 1)
        qsort(all->items, all->count, sizeof(struct candidate), compare_candidates);
    return all->count > 0 ? all : NULL;
}

void extensions_compile_end(void *state)
{
    const struct candidates *all = state;

    for (size_t i = 0; i < all->count; i++)
        part_unref(all->items[i].made);
}

/* ---- what is run ---- */

/* Istio's rule: a tag that names no version may have changed. */
static bool always_pulls(const struct wasm_module *m)
{
    return m->pull == PULL_ALWAYS ||
           (m->pull == PULL_UNSPECIFIED && str_ends(m->url, STR(":latest")));
}

/* Return "user:password" for a registry, or empty if the Credential is missing or has none. */
static struct str login_of(const struct compiler *b, struct arena *a, struct str ns,
                           struct str secret)
{
    const struct object *o =
        secret.n > 0 ? catalog_object(b->c, KIND_CREDENTIAL, ns, secret) : NULL;
    const struct credential *k = o ? o->spec : NULL;

    return k && k->registry ? arena_printf(a, "%.*s:%.*s", STR_ARG(k->registry->username),
                                           STR_ARG(k->registry->password))
                            : STR_NONE;
}

static void fill_module(struct arena *a, const struct wasm_module *from,
                        struct extension_module *to)
{
    struct buf b;

    to->url = arena_str(a, from->url);
    to->sha256 = arena_str(a, from->sha256);
    to->plugin = arena_str(a, from->name);
    to->always_pulls = always_pulls(from);
    to->is_network = from->type == PLUGIN_NETWORK;
    if (from->config) {
        buf_init(&b, CONFIG_BYTES);
        json_write(from->config, 0, &b);
        to->config = arena_str(a, buf_str(&b));
        buf_done(&b);
    }
    if (!from->vm || from->vm->env_count == 0)
        return;
    to->variables = ARENA_ARRAY(a, from->vm->env_count, struct extension_variable);
    for (size_t i = 0; i < from->vm->env_count; i++) {
        const struct wasm_env *e = &from->vm->env[i];

        to->variables[to->variable_count++] = (struct extension_variable){
            arena_str(a, e->name), arena_str(a, e->value), e->source == ENV_HOST};
    }
}

static void fill_aliases(const struct compiler *b, const struct object_meta *m, struct extension *e)
{
    struct str all = labels_get(&m->annotations, STR(CLUSTERS_ANNOTATION));
    struct arena *a = &e->part.arena;
    struct cluster_alias alias;
    size_t count = 0;

    for (struct str rest = all; cluster_alias_next(&rest, &alias);)
        count++;
    e->aliases = ARENA_ARRAY(a, count + 1, struct extension_alias);
    while (cluster_alias_next(&all, &alias)) {
        struct str host = model_fqdn(a, alias.host, m->ns, b->c->domain);

        e->aliases[e->alias_count++] = (struct extension_alias){
            arena_str(a, alias.name),
            arena_printf(a, "outbound|%u||%.*s", alias.port, STR_ARG(host))};
    }
}

/* A length prefix keeps the encoding unambiguous. */
static void add_text(struct buf *b, struct str s)
{
    buf_printf(b, "%zu:", s.n);
    buf_add(b, s);
}

/* A module that may have changed at its URL is read again after any change of the document. */
static uint64_t edition_of(const struct object *o, const struct extension_module *m)
{
    return m->always_pulls || str_starts_nocase(m->url, STR("file://")) ? o->digest : 0;
}

static struct str digest_of(struct arena *a, const struct object *o, const struct extension *e)
{
    const struct extension_module *m = &e->module;
    uint8_t hash[HASH_BYTES];
    struct buf b;

    buf_init(&b, 2 * CONFIG_BYTES);
    buf_printf(&b, "%d %d %d %d %d ", (int)e->kind, (int)e->phase, (int)e->failure, m->always_pulls,
               m->is_network);
    buf_printf(&b, "%d %llx ", e->guards, (unsigned long long)edition_of(o, m));
    add_text(&b, e->name);
    add_text(&b, e->code);
    add_text(&b, m->url);
    add_text(&b, m->sha256);
    add_text(&b, m->plugin);
    add_text(&b, m->login);
    add_text(&b, m->config);
    add_text(&b, m->vm_config);
    for (size_t i = 0; i < e->alias_count; i++) {
        add_text(&b, e->aliases[i].name);
        add_text(&b, e->aliases[i].cluster);
    }
    for (size_t i = 0; i < m->variable_count; i++) {
        buf_printf(&b, "%d ", m->variables[i].is_from_host);
        add_text(&b, m->variables[i].name);
        add_text(&b, m->variables[i].value);
    }
    hash_sha256(buf_str(&b), hash);
    buf_done(&b);
    return arena_hex(a, hash, sizeof(hash));
}

static struct extension *make_extension(const struct compiler *b, const struct candidate *c)
{
    static const enum extension_failure failures[] = {[FAIL_STRATEGY_CLOSE] = EXTENSION_REFUSES,
                                                      [FAIL_STRATEGY_OPEN] = EXTENSION_PASSES,
                                                      [FAIL_STRATEGY_RELOAD] = EXTENSION_RELOADS};
    struct extension *e = part_new(sizeof(*e));
    struct arena *a = &e->part.arena;
    const struct object_meta *m = &c->object->meta;

    e->name = arena_printf(a, "%s %.*s/%.*s", m->kind->name, STR_ARG(m->ns), STR_ARG(m->name));
    e->phase = c->phase;
    e->guards = c->object->meta.kind->filter->guards(c->object);
    if (c->spec.lua) {
        e->kind = EXTENSION_LUA;
        e->code = arena_str(a, c->spec.lua->code);
    } else if (c->spec.wasm) {
        e->kind = EXTENSION_WASM;
        e->failure = failures[c->spec.wasm->fail];
        fill_module(a, c->spec.wasm, &e->module);
        e->module.login = login_of(b, a, m->ns, c->spec.wasm->secret);
        e->module.is_network &= c->phase != EXTENSION_BACKGROUND;
        e->module.vm_config = arena_str(a, labels_get(&m->annotations, STR(VM_CONFIG_ANNOTATION)));
        if (!c->spec.wasm->config)
            e->module.config =
                arena_str(a, labels_get(&m->annotations, STR(PLUGIN_CONFIG_ANNOTATION)));
    }
    fill_aliases(b, m, e);
    e->digest = digest_of(a, c->object, e);
    return e;
}

/* ---- matching ---- */

/* One selector must match; a gateway counts as a client, as in Istio. The port is the service's on
 * the client, and the application's on the server. */
static bool matches(const struct candidate *c, const struct local_service *s,
                    const struct listener *l)
{
    enum plugin_mode mode = l->kind == LISTENER_INBOUND ? PLUGIN_SERVER : PLUGIN_CLIENT;
    uint16_t port = l->at.port;

    if (mode == PLUGIN_SERVER)
        port = container_port_named(&s->labels, port == s->former_port ? s->port : port);

    for (size_t i = 0; i < c->spec.match_count; i++) {
        const struct traffic_selector *m = &c->spec.match[i];
        bool found = m->ports_count == 0;

        for (size_t k = 0; k < m->ports_count && !found; k++)
            found = m->ports[k].number == port;
        if (found &&
            (m->mode == PLUGIN_MODE_UNDEFINED || m->mode == PLUGIN_BOTH || m->mode == mode))
            return true;
    }
    return c->spec.match_count == 0;
}

/* The port has no names for callers that are no service. */
static bool selects_workload(const struct compiler *b, const struct candidate *c,
                             const struct shared_port *port)
{
    struct str ns = c->object->meta.ns;

    if (port->count > 0)
        return shared_port_is_target(port, ns, &c->spec.target);
    return !policy_target_at(&c->spec.target, 0) &&
           (str_eq(ns, b->c->root_namespace) || str_eq(ns, b->ns)) &&
           labels_match(b->labels, &c->spec.target.selector.labels);
}

static bool applies_to(const struct compiler *b, const struct candidate *c,
                       const struct shared_port *port, const struct listener *l)
{
    return selects_workload(b, c, port) && matches(c, port->count ? port->names[0] : NULL, l);
}

/* Client certificates are kept only on demand. Every Lua function that reads one has the first word
 * in its name; with the others, a script can make such names as it runs. */
static bool uses_peer_certificate(const struct candidate *c)
{
    size_t at;

    return c->spec.lua && (str_find(c->spec.lua->code, STR("PeerCertificate"), &at) ||
                           str_find(c->spec.lua->code, STR("SslConnection"), &at) ||
                           str_find(c->spec.lua->code, STR("loadstring"), &at));
}

void extensions_compile_listener(void *state, struct compiler *b, const struct local_service *s,
                                 struct listener *l)
{
    const struct candidates *all = state;
    const struct shared_port own = shared_port_of(b, s);
    const struct shared_port next =
        shared_port_of(b, l->kind == LISTENER_INBOUND ? s->successor : NULL);

    for (size_t i = 0; i < all->count; i++) {
        struct candidate *c = &all->items[i];
        bool sees_bytes = c->spec.wasm && c->spec.wasm->type == PLUGIN_NETWORK;

        if ((!listener_may_carry(l, false) && !sees_bytes && c->phase != EXTENSION_BACKGROUND) ||
            !(applies_to(b, c, &own, l) || (next.count > 0 && applies_to(b, c, &next, l))))
            continue;
        if (!l->extensions)
            l->extensions = ARENA_ARRAY(&l->part.arena, all->count, struct extension *);
        if (!c->made)
            c->made = make_extension(b, c);
        if (uses_peer_certificate(c))
            b->out->telemetry.wants_client_cert = true;
        l->extensions[l->extension_count++] = part_ref(c->made);
    }
}
