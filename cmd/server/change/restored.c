#include "cmd/server/change/restored.h"

#include "cmd/server/change/revert.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/namespace_list.h"
#include "pki/cert.h"

enum credential_change {
    CREDENTIAL_OTHER,
    CREDENTIAL_RENEWED,
    CREDENTIAL_EXPIRED,
    CREDENTIAL_USERS
};

bool restored_includes(const struct change *x, const struct revision_object *o)
{
    const struct validate_index *stored = publish_index(x->to->server->publish);
    const struct object_meta m = {.kind = kind_find(o->kind), .ns = o->ns, .name = o->name};

    if (x->restored_kind && (m.kind != x->restored_kind || !str_eq(o->name, x->restored_name)))
        return false;
    return namespace_list_allows(x->restored_namespaces,
                                 namespace_of_document(o->kind, o->ns, o->name)) &&
           !(m.kind && change_passes_over(x, validate_index_find(stored, &m)));
}

struct str restored_command(const struct change *x, const struct revision_object *o)
{
    const struct kind *k = kind_find(o->kind);
    const struct str word = !k ? o->kind : str_from(k->shorts[0] ? k->shorts[0] : k->singular);

    return arena_printf(x->arena, "weft rollback %lld %.*s/%.*s%s%.*s", (long long)x->restore,
                        STR_ARG(word), STR_ARG(o->name), o->ns.n ? " -n " : "", STR_ARG(o->ns));
}

/* ---- Credentials ---- */

/* NULL if it is no Credential, or absent. */
static const struct node *read_credential(const struct revision_object *o, struct arena *a)
{
    struct err ignored;
    struct node *root;

    if (!str_eq(o->kind, STR("Credential")) || json_read(o->object, a, &root, &ignored))
        return NULL;
    return node_get(root, STR("spec"));
}

/* NULL if it has none. */
static struct cert_chain *read_certificate(const struct node *spec, struct cert_info *info)
{
    struct err ignored;
    struct cert_chain *chain = cert_parse_chain(node_text(spec, "certificate"), &ignored);

    return chain && cert_describe(chain, 0, info, &ignored) ? cert_free(chain) : chain;
}

static enum credential_change compare_certificates(const struct change *x,
                                                   const struct node *present_spec,
                                                   const struct node *former_spec)
{
    struct cert_info present_info = {0}, former_info = {0};
    struct cert_chain *present = read_certificate(present_spec, &present_info),
                      *former = read_certificate(former_spec, &former_info);
    enum credential_change change = CREDENTIAL_OTHER;

    if (former && former_info.not_after_ms <= loop_wall_ms(x->to->server->loop))
        change = CREDENTIAL_EXPIRED;
    else if (former && present && former_info.not_after_ms < present_info.not_after_ms &&
             cert_has_names_of(present, former))
        change = CREDENTIAL_RENEWED;
    cert_free(present);
    cert_free(former);
    return change;
}

static enum credential_change compare_credentials(const struct change *x,
                                                  const struct revision_pair *pair)
{
    const struct node *present = read_credential(&pair->before, x->arena),
                      *former = read_credential(&pair->after, x->arena),
                      *users = node_path(present, "users"), *had = node_path(former, "users");

    if (!present || !former)
        return CREDENTIAL_OTHER;
    if (users && had && !node_eq(users, had))
        return CREDENTIAL_USERS;
    return compare_certificates(x, present, former);
}

static void warn_of_kept(struct change *x, const struct revision_object *o,
                         enum credential_change change)
{
    static const char *const reasons[] = {
        [CREDENTIAL_RENEWED] = "its certificate has been renewed",
        [CREDENTIAL_EXPIRED] = "its former certificate has expired",
        [CREDENTIAL_USERS] = "its users or their passwords have changed"};
    struct finding *f = findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                                     "Credential %.*s/%.*s stays as it is: %s", STR_ARG(o->ns),
                                     STR_ARG(o->name), reasons[change]);

    if (change != CREDENTIAL_EXPIRED)
        f->hint =
            arena_printf(x->arena, "to restore it too: %.*s", STR_ARG(restored_command(x, o)));
}

/* That nothing else differs is not enough: the same is true when a rollback is repeated. */
static bool is_credential_meant(const struct change *x, size_t other_changes)
{
    return other_changes == 0 && (x->restored_kind || x->reverts ||
                                  x->restore == revision_current(x->to->server->revisions) - 1);
}

static int keep_credentials(struct change *x, struct err *err)
{
    struct revision_comparison *c = &x->comparison;
    enum credential_change *changes = ARENA_ARRAY(x->arena, c->count, enum credential_change);
    size_t count = 0, others = 0;

    for (size_t i = 0; i < c->count; i++) {
        changes[i] = compare_credentials(x, &c->pairs[i]);
        others += changes[i] == CREDENTIAL_OTHER;
    }
    for (size_t i = 0; i < c->count; i++) {
        const struct revision_object *o = &c->pairs[i].after;

        if (changes[i] == CREDENTIAL_EXPIRED && c->count == 1)
            return err_set(err, ERR_INVALID,
                           "the certificate that Credential %.*s/%.*s had then has expired; store "
                           "a valid one with weft credential create",
                           STR_ARG(o->ns), STR_ARG(o->name));
        if (changes[i] == CREDENTIAL_EXPIRED ||
            (changes[i] != CREDENTIAL_OTHER && !is_credential_meant(x, others)))
            warn_of_kept(x, o, changes[i]);
        else
            c->pairs[count++] = c->pairs[i];
    }
    c->count = count;
    return 0;
}

/* ---- selecting ---- */

static bool is_stored(const struct change *x)
{
    const struct object_meta m = {.kind = x->restored_kind,
                                  .ns = x->restored_kind->is_namespaced ? x->restored_namespaces
                                                                        : STR_NONE,
                                  .name = x->restored_name};

    return validate_index_find(publish_index(x->to->server->publish), &m) != NULL;
}

int restored_select(struct change *x, struct err *err)
{
    const struct revisions *r = x->to->server->revisions;
    const bool is_unconfirmed = x->restore + 1 == revision_unconfirmed(r) &&
                                (x->reverts || x->restore + 1 == revision_current(r));
    struct revision_comparison *c = &x->comparison;
    size_t count = 0;

    for (size_t i = 0; i < c->count; i++) {
        if (restored_includes(x, &c->pairs[i].after))
            c->pairs[count++] = c->pairs[i];
    }
    if (x->reverts && count == 0 && c->count > 0)
        return err_set(err, ERR_MISSING,
                       "revision %lld has changed no document that you name and may change; see "
                       "weft show %lld",
                       (long long)x->restore + 1, (long long)x->restore + 1);
    c->count = count;
    if (x->restored_kind && count == 0 && !is_stored(x))
        return err_set(err, ERR_MISSING, "there is no %s %.*s, and was none at revision %lld",
                       x->restored_kind->name, STR_ARG(x->restored_name), (long long)x->restore);
    /* A change that awaits confirmation is undone with its Credentials. */
    if (!is_unconfirmed && keep_credentials(x, err))
        return -1;
    if (!x->reverts || x->restore + 1 == revision_current(r))
        return 0;
    return revert_rebase(x, is_unconfirmed, err);
}
