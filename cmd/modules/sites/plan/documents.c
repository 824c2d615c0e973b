/* The set of a site's documents, and who has written them. */
#include "cmd/modules/sites/plan/parts.h"

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/document/decode.h"
#include "mesh/document/encode.h"
#include "mesh/format/finding_codes.h"
#include "mesh/format/json.h"

#define DIGEST_BYTES     8u
#define UNEDITED         STR("0") /* in place of a digest that is computed at the end */
#define OWNER_ANNOTATION "weft/owner"
#define OWNER_PATH       "metadata.annotations." OWNER_ANNOTATION
#define LABEL_PATH       "metadata.labels." SITE_LABEL
#define DIGEST_PATH      "metadata.annotations." SITE_DIGEST_ANNOTATION

/* ---- digests ---- */

/* Hash a value. The order of the members of a map does not count, nor do the two annotations that
 * are set afterwards. */
static void hash_value(const struct node *n, struct arena *a, uint8_t out[HASH_BYTES])
{
    uint8_t sum[HASH_BYTES] = {0}, one[HASH_BYTES];
    size_t index = 0;

    for (const struct node *child = n ? n->first : NULL; child; child = child->next) {
        if (str_eq(child->key, STR(SITE_DIGEST_ANNOTATION)) ||
            str_eq(child->key, STR(OWNER_ANNOTATION)))
            continue;
        hash_value(child, a, one);
        hash_sha256(arena_printf(a, "%zu %.*s %s", n->kind == NODE_LIST ? index++ : 0,
                                 STR_ARG(child->key), str_cstr(arena_hex(a, one, sizeof(one)))),
                    one);
        for (size_t i = 0; i < HASH_BYTES; i++)
            sum[i] ^= one[i];
    }
    hash_sha256(arena_printf(a, "%s %.*s", str_cstr(arena_hex(a, sum, sizeof(sum))),
                             STR_ARG(n ? n->text : STR_NONE)),
                out);
}

static struct str digest_of(const struct node *document, struct arena *a)
{
    static const char *const parts[] = {"metadata.labels", "metadata.annotations", "spec"};
    struct str text = STR("");
    uint8_t hash[HASH_BYTES];

    for (size_t i = 0; i < COUNT(parts); i++) {
        hash_value(node_path(document, parts[i]), a, hash);
        text = arena_printf(a, "%.*s%s", STR_ARG(text), str_cstr(arena_hex(a, hash, sizeof(hash))));
    }
    hash_sha256(text, hash);
    return arena_hex(a, hash, DIGEST_BYTES);
}

bool site_is_edited(const struct node *document)
{
    return !tree_has(document, DIGEST_PATH, UNEDITED);
}

/* ---- the set ---- */

static bool has_name(const struct planner *p, const struct node *d, const char *kind,
                     const char *suffix)
{
    const struct str name = node_text(d, "metadata.name");

    return tree_has(d, "kind", str_from(kind)) && str_starts(name, p->plan.name) &&
           str_eq(str_sub(name, p->plan.name.n, name.n), str_from(suffix));
}

/* A document that was replaced by a file without the label still has its owner. */
static bool is_of_site(const struct planner *p, const struct node *d, struct str owner)
{
    const struct str name = node_text(d, "metadata.name");

    if (p->listed && !tree_has(d, "metadata.namespace", node_text(p->listed, "namespace")))
        return false;
    for (const struct node *n = node_first(p->listed, "restrictions"); n; n = n->next) {
        if (tree_has(d, "kind", STR("AuthorizationPolicy")) && str_starts(name, p->plan.name) &&
            has_name(p, d, "AuthorizationPolicy", arena_printf(p->a, "-%.*s", STR_ARG(n->text)).p))
            return true;
    }
    return tree_has(d, OWNER_PATH, owner) ||
           (tree_has(d, LABEL_PATH, p->plan.label) &&
            (str_eq(name, p->plan.name) || node_path(d, DIGEST_PATH)));
}

/* Return a copy without what the server has added. */
static struct node *as_written(const struct planner *p, const struct node *stored)
{
    struct node *d = node_copy(p->a, stored);

    tree_put(d, STR("status"), NULL);
    for (struct node *n = node_first(d, "metadata"); n; n = n->next) {
        if (!str_has_word(STR("name namespace labels annotations"), n->key))
            tree_remove(n);
    }
    tree_set(p->a, d, LABEL_PATH, p->plan.label);
    return d;
}

void site_load_documents(struct planner *p)
{
    const struct str owner = site_owner(p->plan.label, p->a);

    for (const struct node *n = node_first(p->facts->stored, "items"); n; n = n->next) {
        struct node *d = is_of_site(p, n, owner) ? as_written(p, n) : NULL;

        if (!d)
            continue;
        node_append(p->plan.present, node_copy(p->a, d));
        if (tree_has(n, DIGEST_PATH, digest_of(n, p->a)))
            tree_set(p->a, d, DIGEST_PATH, UNEDITED);
        node_append(p->plan.documents, d);
    }
}

struct node *site_find_spec(const struct planner *p, const char *kind, const char *suffix)
{
    struct node *d = p->plan.documents->first;

    while (d && !has_name(p, d, kind, suffix))
        d = d->next;
    return d ? tree_make(p->a, d, "spec", NODE_MAP) : NULL;
}

struct node *site_make_spec(struct planner *p, const char *kind, const char *suffix)
{
    const bool is_policy = strcmp(kind, "AuthorizationPolicy") == 0,
               is_limit = strcmp(kind, "RateLimit") == 0;
    const bool is_credential = strcmp(kind, "Credential") == 0;
    struct str version = is_policy ? STR("security.istio.io/v1") : STR("networking.istio.io/v1");
    struct node *spec = site_find_spec(p, kind, suffix), *d;

    if (spec)
        return spec;
    d = node_new(p->a, NODE_MAP);
    tree_set(p->a, d, "apiVersion", is_limit || is_credential ? STR("weft/v1") : version);
    tree_set(p->a, d, "kind", str_from(kind));
    tree_set(p->a, d, "metadata.name", arena_printf(p->a, "%.*s%s", STR_ARG(p->plan.name), suffix));
    tree_set(p->a, d, "metadata.namespace", p->plan.ns);
    tree_set(p->a, d, LABEL_PATH, p->plan.label);
    tree_set(p->a, d, DIGEST_PATH, UNEDITED);
    if (is_policy || is_limit)
        tree_put(tree_make(p->a, d, "spec.selector", NODE_MAP), STR("matchLabels"),
                 node_copy(p->a, p->selector));
    tree_insert(p->plan.documents, is_credential ? p->plan.documents->first : NULL, d);
    return tree_make(p->a, d, "spec", NODE_MAP);
}

void site_drop(struct planner *p, const char *kind, const char *suffix)
{
    const struct node *spec = site_find_spec(p, kind, suffix);

    if (!spec)
        return;
    /* One that this plan has made is not stored, and needs no owner. */
    for (const struct node *d = p->plan.present->first; d; d = d->next)
        p->plan.needs_ownership |= has_name(p, d, kind, suffix) &&
                                   !tree_has(d, OWNER_PATH, site_owner(p->plan.label, p->a));
    tree_remove(spec->parent);
}

static struct node *canonical(const struct node *document, struct arena *a, struct err *err)
{
    struct object_list list = {0};
    struct findings f;
    struct buf text;
    int rc;

    buf_init(&text, LIMIT_APPLY_BYTES);
    json_write(document, 0, &text);
    findings_init(&f, a);
    rc = documents_parse(arena_str(a, buf_str(&text)), STR("weft publish"), SYNTAX_JSON, a, &list,
                         &f);
    buf_done(&text);
    if (rc == 0 && list.count == 1)
        return encode_object(list.items[0], a);
    while (f.first && f.first->severity != SEVERITY_ERROR)
        f.first = f.first->next;
    (void)err_set(err, ERR_INVALID, "%.*s", STR_ARG(f.first ? f.first->detail : STR_NONE));
    return NULL;
}

int site_finish_documents(struct planner *p, struct err *err)
{
    struct node *all = node_new(p->a, NODE_LIST);

    for (struct node *n = p->plan.documents->first; n; n = n->next) {
        struct node *d;

        tree_remove(node_path(n, OWNER_PATH));
        /* An edited document may have placeholders for secrets, which only the server can read. */
        d = site_is_edited(n) ? node_copy(p->a, n) : canonical(n, p->a, err);
        if (!d)
            return -1;
        if (!site_is_edited(d))
            tree_set(p->a, d, DIGEST_PATH, digest_of(d, p->a));
        node_append(all, d);
    }
    p->plan.documents = all;
    return 0;
}

/* ---- the dry run ---- */

int site_check_rivals(const struct node *dry_run, struct err *err)
{
    for (const struct node *n = node_first(dry_run, "warnings"); n; n = n->next) {
        const struct str hint = node_text(n, "hint");

        if (finding_code_is_listed(FIND_GATEWAY_CONFLICT, node_text(n, "code")))
            return err_set(err, ERR_CONFLICT, "%.*s; %.*s", STR_ARG(node_text(n, "detail")),
                           STR_ARG(hint.n ? hint : STR("change or delete that Gateway first")));
    }
    return 0;
}

static const struct node *find_stored(const struct node *stored, const struct node *result)
{
    const struct node *n = stored->first;

    while (n && !(tree_has(n, "kind", node_text(result, "kind")) &&
                  tree_has(n, "metadata.namespace", node_text(result, "namespace")) &&
                  tree_has(n, "metadata.name", node_text(result, "name"))))
        n = n->next;
    return n;
}

/* Say why a stored document must not be replaced, or return NULL. */
static const char *find_objection(const struct site_plan *plan, const struct node *document,
                                  struct arena *a)
{
    const struct str owner = node_text(document, OWNER_PATH);

    if (!document)
        return "exists without the site's label " SITE_LABEL;
    if (owner.n && !str_eq(owner, site_owner(plan->label, a)))
        return arena_printf(a, "belongs to the owner %.*s", STR_ARG(owner)).p;
    return NULL;
}

struct str site_owner(struct str label, struct arena *a)
{
    return arena_printf(a, "site.%.*s", STR_ARG(label));
}

int site_check_authorship(const struct node *dry_run, const struct site_plan *plan, struct arena *a,
                          struct err *err)
{
    for (const struct node *n = node_first(dry_run, "results"); n; n = n->next) {
        const char *why = tree_has(n, "result", STR("created"))
                              ? NULL
                              : find_objection(plan, find_stored(plan->present, n), a);

        if (why)
            return err_set(err, ERR_CONFLICT,
                           "%.*s %.*s/%.*s %s; go on with weft edit or weft apply, or add --force "
                           "to make the changes above",
                           STR_ARG(node_text(n, "kind")), STR_ARG(node_text(n, "namespace")),
                           STR_ARG(node_text(n, "name")), why);
    }
    return 0;
}
