#include "cmd/server/change/restored.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/namespace_list.h"
#include "pki/cert.h"

enum certificate_change { CERTIFICATE_OTHER, CERTIFICATE_RENEWED, CERTIFICATE_EXPIRED };

static bool is_selected(const struct change *x, const struct revision_object *o)
{
    const struct validate_index *stored = publish_index(x->to->server->publish);
    const struct object_meta m = {.kind = kind_find(o->kind), .ns = o->ns, .name = o->name};

    if (x->restored_kind && (m.kind != x->restored_kind || !str_eq(o->name, x->restored_name)))
        return false;
    return namespace_list_allows(x->restored_namespaces,
                                 namespace_of_document(o->kind, o->ns, o->name)) &&
           !(m.kind && change_passes_over(x, validate_index_find(stored, &m)));
}

/* NULL if it is no Credential with a certificate. */
static struct cert_chain *read_certificate(const struct revision_object *o, struct arena *a,
                                           struct cert_info *info)
{
    struct cert_chain *chain;
    struct err ignored;
    struct node *root;

    if (!str_eq(o->kind, STR("Credential")) || json_read(o->object, a, &root, &ignored))
        return NULL;
    chain = cert_parse_chain(node_text(root, "spec.certificate"), &ignored);
    return chain && cert_describe(chain, 0, info, &ignored) ? cert_free(chain) : chain;
}

static enum certificate_change compare_certificates(const struct change *x,
                                                    const struct revision_pair *pair)
{
    struct cert_info present_info = {0}, former_info = {0};
    struct cert_chain *present = read_certificate(&pair->before, x->arena, &present_info),
                      *former = read_certificate(&pair->after, x->arena, &former_info);
    enum certificate_change change = CERTIFICATE_OTHER;

    if (former && pair->before.object.n > 0 &&
        former_info.not_after_ms <= loop_wall_ms(x->to->server->loop))
        change = CERTIFICATE_EXPIRED;
    else if (former && present && former_info.not_after_ms < present_info.not_after_ms &&
             cert_has_names_of(present, former))
        change = CERTIFICATE_RENEWED;
    cert_free(present);
    cert_free(former);
    return change;
}

static void warn_of_kept(struct change *x, const struct revision_object *o,
                         enum certificate_change change)
{
    struct finding *f =
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "Credential %.*s/%.*s stays as it is: %s", STR_ARG(o->ns), STR_ARG(o->name),
                     change == CERTIFICATE_EXPIRED ? "its former certificate has expired"
                                                   : "its certificate has been renewed");

    if (change == CERTIFICATE_RENEWED)
        f->hint = arena_printf(x->arena, "to restore it too: weft rollback %lld cred/%.*s -n %.*s",
                               (long long)x->restore, STR_ARG(o->name), STR_ARG(o->ns));
}

/* That nothing else differs is not enough: the same is true when a rollback is repeated. */
static bool is_renewal_meant(const struct change *x, size_t other_changes)
{
    return other_changes == 0 &&
           (x->restored_kind || x->restore == revision_current(x->to->server->revisions) - 1);
}

static int keep_certificates(struct change *x, struct err *err)
{
    struct revision_comparison *c = &x->comparison;
    enum certificate_change *changes = ARENA_ARRAY(x->arena, c->count, enum certificate_change);
    size_t count = 0, others = 0;

    for (size_t i = 0; i < c->count; i++) {
        changes[i] = compare_certificates(x, &c->pairs[i]);
        others += changes[i] == CERTIFICATE_OTHER;
    }
    for (size_t i = 0; i < c->count; i++) {
        const struct revision_object *o = &c->pairs[i].after;

        if (changes[i] == CERTIFICATE_EXPIRED && c->count == 1)
            return err_set(err, ERR_INVALID,
                           "the certificate that Credential %.*s/%.*s had then has expired; store "
                           "a valid one with weft credential create",
                           STR_ARG(o->ns), STR_ARG(o->name));
        if (changes[i] == CERTIFICATE_EXPIRED ||
            (changes[i] == CERTIFICATE_RENEWED && !is_renewal_meant(x, others)))
            warn_of_kept(x, o, changes[i]);
        else
            c->pairs[count++] = c->pairs[i];
    }
    c->count = count;
    return 0;
}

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
    struct revision_comparison *c = &x->comparison;
    size_t count = 0;

    for (size_t i = 0; i < c->count; i++) {
        if (is_selected(x, &c->pairs[i].after))
            c->pairs[count++] = c->pairs[i];
    }
    c->count = count;
    if (x->restored_kind && count == 0 && !is_stored(x))
        return err_set(err, ERR_MISSING, "there is no %s %.*s, and was none at revision %lld",
                       x->restored_kind->name, STR_ARG(x->restored_name), (long long)x->restore);
    /* A change that awaits confirmation is undone exactly. */
    if (revision_undo_ms(x->to->server->revisions) &&
        x->restore == revision_current(x->to->server->revisions) - 1)
        return 0;
    return keep_certificates(x, err);
}
