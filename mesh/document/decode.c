#include "mesh/document/decode.h"

#include <string.h>

#include "mesh/base/text.h"
#include "mesh/document/decode_parts.h"
#include "mesh/document/ini_doc.h"
#include "mesh/document/ini_shape.h"
#include "mesh/document/validate.h"
#include "mesh/format/encoding.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/service.h"
#include "mesh/schema/by_address.h"

bool decode_is_protobuf(const struct decoder *d)
{
    return d->m->kind && (d->m->kind->id == KIND_MESH_CONFIG || d->m->kind->id == KIND_MESH_NETWORKS);
}

/* ---- envelope ---- */

/* What stands around a spec, for "did you mean". */
static const struct field envelope_rows[] = {
    {.name = "apiVersion", .type = FIELD_STRING}, {.name = "kind", .type = FIELD_STRING}, {.name = "metadata", .type = FIELD_ANY},
    {.name = "spec", .type = FIELD_ANY},          {.name = "status", .type = FIELD_ANY},
};
static const struct schema envelope = {.name = "document", .fields = envelope_rows, .count = COUNT(envelope_rows)};

static bool has_version(const struct kind *k, struct str api)
{
    struct str group = STR_NONE, version = api;

    if (!str_cut(&version, '/', &group))
        group = STR_NONE;
    if (!str_eq(group, str_from(k->group)))
        return false;
    for (size_t i = 0; i < COUNT(k->versions) && k->versions[i]; i++) {
        if (str_eq(version, str_from(k->versions[i])))
            return true;
    }
    return false;
}

static void fail_kind(const struct decoder *d, const struct node *n, struct str api)
{
    const char *why = kind_refused(n->text);
    const struct kind *meant;
    struct finding *x;
    size_t at;

    if (!why && str_find(api, STR(".x-k8s.io/"), &at))
        why = "the experimental kinds of x-k8s.io are not read; leave it out";
    if (why) {
        decode_fail(d, n, FIND_UNSUPPORTED, "kind %.*s is not supported: %s", STR_ARG(n->text), why)
            ->hint =
            arena_printf(d->f->arena, "pass it by with --skip-kinds %.*s", STR_ARG(n->text));
        return;
    }
    x = decode_fail(d, n, FIND_ENVELOPE, "unknown kind \"%.*s\"", STR_ARG(n->text));
    meant = kind_find_any(n->text); /* in another case, or as commands take it */
    if (!meant)
        meant = kind_closest(n->text);
    if (meant)
        x->hint = arena_printf(d->f->arena, "did you mean \"%s\"?", kind_word(meant));
}

/* NULL with findings if the document is not of a kind that is taken. */
static const struct kind *decode_kind(const struct decoder *d, const struct node *root)
{
    const struct node *api = node_get(root, STR("apiVersion")), *kind = node_get(root, STR("kind"));
    const struct kind *k;

    if (!kind || kind->kind == NODE_NULL || !api || api->kind == NODE_NULL) {
        if (!api || api->kind == NODE_NULL)
            decode_fail_missing(d, root, "apiVersion", "such as networking.istio.io/v1");
        if (!kind || kind->kind == NODE_NULL)
            decode_fail_missing(d, root, "kind", "such as VirtualService");
        return NULL;
    }
    if (!decode_is(d, api, NODE_STRING, "a string") || !decode_is(d, kind, NODE_STRING, "a string"))
        return NULL;
    k = kind_of_document(root);
    if (!k) {
        fail_kind(d, kind, api->text);
        return NULL;
    }
    if (!has_version(k, api->text)) {
        decode_fail(d, api, FIND_ENVELOPE, "kind %.*s is not in \"%.*s\"", STR_ARG(kind->text),
                    STR_ARG(api->text))
            ->hint = arena_printf(d->f->arena, "write apiVersion: %.*s",
                                  STR_ARG(kind_api_version(k, d->a)));
        return NULL;
    }
    decode_status(d, kind, k->status, arena_printf(d->f->arena, "kind %s", k->name), NULL);
    return k;
}

static void check_service_annotation(const struct decoder *d, const struct node *n)
{
    struct err err;

    if (d->m->kind->id != KIND_SERVICE)
        decode_point_at_key(decode_fail(d, n, FIND_VALUE, "annotation %.*s is for Service only", STR_ARG(n->key)), n);
    else if (str_eq(n->key, STR(BY_ADDRESS_ANNOTATION)) && !str_eq(n->text, STR(BY_ADDRESS_ROUTED)) &&
             !str_eq(n->text, STR(BY_ADDRESS_DIRECT)))
        (void)decode_fail(d, n, FIND_VALUE, "must be " BY_ADDRESS_ROUTED " or " BY_ADDRESS_DIRECT);
    else if (str_eq(n->key, STR(MONITORS_ANNOTATION)) && !by_address_is_list(n->text))
        (void)decode_fail(d, n, FIND_VALUE, "must be names of hosts or services, separated by commas");
    else if (str_eq(n->key, STR(BORROWED_RULES_ANNOTATION)) && common_check_label(n->text, &err))
        (void)decode_fail(d, n, FIND_VALUE, "must be the short name of a service of this namespace");
}

/* A Service has no exportTo in its spec, so Istio reads it here: namespaces by comma. */
static void check_export_annotation(const struct decoder *d, const struct node *n)
{
    struct str rest = n->kind == NODE_STRING ? n->text : STR_NONE, item;
    struct err err;

    if (d->m->kind->id != KIND_SERVICE)
        decode_point_at_key(decode_fail(d, n, FIND_VALUE, "annotation " EXPORT_TO_ANNOTATION " is for Service only"), n);
    while (str_next(&rest, ',', &item)) {
        if (common_check_export_to(str_trim(item), &err))
            decode_fail_check(d, n, &err);
    }
}

static void check_path_case_annotation(const struct decoder *d, const struct node *n)
{
    if (d->m->kind->id != KIND_AUTHORIZATION_POLICY)
        decode_point_at_key(decode_fail(d, n, FIND_VALUE,
                                        "annotation %s is for AuthorizationPolicy only",
                                        IGNORE_PATH_CASE_ANNOTATION),
                            n);
    else if (!str_eq(n->text, STR("true")) && !str_eq(n->text, STR("false")))
        decode_fail(d, n, FIND_VALUE, "annotation %s is true or false, not \"%.*s\"",
                    IGNORE_PATH_CASE_ANNOTATION, STR_ARG(n->text));
}

static void check_authorities_annotation(const struct decoder *d, const struct node *n)
{
    struct err err;

    if (d->m->kind->id != KIND_REQUEST_AUTHENTICATION)
        decode_point_at_key(decode_fail(d, n, FIND_VALUE,
                                        "annotation %s is for RequestAuthentication only",
                                        JWKS_AUTHORITIES_ANNOTATION),
                            n);
    else if (credential_check_certificate(n->text, &err))
        decode_fail(d, n, FIND_VALUE, "annotation %s: %s", JWKS_AUTHORITIES_ANNOTATION, err.text);
}

static void check_annotation(const struct decoder *d, const struct node *n)
{
    if (str_starts(n->key, STR("internal.istio.io/")))
        decode_point_at_key(decode_fail(d, n, FIND_VALUE,
                                        "annotation %.*s is Istio's own; leave it out",
                                        STR_ARG(n->key)),
                            n);
    else if (str_eq(n->key, STR("istio.io/dry-run")) && d->m->kind->id != KIND_AUTHORIZATION_POLICY)
        decode_point_at_key(
            decode_fail(d, n, FIND_VALUE,
                        "annotation istio.io/dry-run is for AuthorizationPolicy only"),
            n);
    else if (str_eq(n->key, STR(IGNORE_PATH_CASE_ANNOTATION)))
        check_path_case_annotation(d, n);
    else if (str_eq(n->key, STR(JWKS_AUTHORITIES_ANNOTATION)))
        check_authorities_annotation(d, n);
    else if (str_eq(n->key, STR(EXPORT_TO_ANNOTATION)))
        check_export_annotation(d, n);
    else if (str_eq(n->key, STR(BY_ADDRESS_ANNOTATION)) || str_eq(n->key, STR(MONITORS_ANNOTATION)) ||
             str_eq(n->key, STR(BORROWED_RULES_ANNOTATION)))
        check_service_annotation(d, n);
    else if (str_eq(n->key, STR("proxy.istio.io/config")))
        decode_point_at_key(decode_fail(d, n, FIND_NOT_YET, "annotation %.*s is not supported yet",
                                        STR_ARG(n->key)),
                            n);
}

static void decode_annotations(const struct decoder *d, const struct node *n)
{
    static const struct field row = {
        .name = "annotations", .type = FIELD_LABELS, .flags = FIELD_FREE_KEYS};

    if (!decode_fits(d, &row, n))
        return;
    decode_labels(d, &row, n, &d->m->annotations);
    for (const struct node *c = n->kind == NODE_MAP ? n->first : NULL; c; c = c->next)
        check_annotation(d, c);
}

static void decode_created(const struct decoder *d, const struct node *n)
{
    if (!decode_is(d, n, NODE_STRING, "a time"))
        return;
    if (!time_parse(n->text, &d->m->created_ms))
        decode_fail(d, n, FIND_VALUE, "creationTimestamp is a time such as 2026-01-31T12:00:00Z");
}

static void check_name(const struct decoder *d, const struct node *n, struct str name)
{
    struct err err;

    if (d->m->kind->id == KIND_KUBERNETES_GATEWAY && common_check_label_value(name, &err)) {
        decode_fail(d, n, FIND_ENVELOPE, "the name of a Gateway is also a label: %s", err.text);
    } else if (d->m->kind->id == KIND_GATEWAY || d->m->kind->id == KIND_NAMESPACE ||
               d->m->kind->id == KIND_SERVICE) {
        if (common_check_label(name, &err))
            decode_fail(d, n, FIND_ENVELOPE, "%s", err.text);
    } else if (common_check_name(name, &err)) {
        decode_fail(d, n, FIND_ENVELOPE, "%s", err.text);
    }
}

static void fail_metadata(const struct decoder *d, const struct node *n)
{
    struct finding *x = decode_fail(d, n, FIND_UNKNOWN_FIELD, "unknown field \"%.*s\" in metadata", STR_ARG(n->key));

    decode_point_at_key(x, n);
    x->hint = schema_suggest(&ini_metadata, n->key, d->f->arena);
    if (x->hint.n == 0 && d->m->kind->spec && schema_find(d->m->kind->spec, n->key))
        x->hint = STR("it belongs under spec");
}

static void decode_metadata_member(const struct decoder *d, const struct node *n)
{
    static const struct str dropped[] = {STR_INIT("uid"),        STR_INIT("resourceVersion"),
                                         STR_INIT("generation"), STR_INIT("managedFields"),
                                         STR_INIT("selfLink"),   STR_INIT("ownerReferences"),
                                         STR_INIT("finalizers")};
    static const struct field labels_row = {.name = "labels", .type = FIELD_LABELS};
    struct err err;

    for (size_t i = 0; i < COUNT(dropped); i++) {
        if (str_eq(n->key, dropped[i]))
            return; /* Kubernetes writes these for itself */
    }
    if (n->kind == NODE_NULL)
        return;
    if (str_eq(n->key, STR("name"))) {
        if (decode_is(d, n, NODE_STRING, "a string") && n->text.n)
            check_name(d, n, n->text);
    } else if (str_eq(n->key, STR("namespace"))) {
        if (decode_is(d, n, NODE_STRING, "a string") && n->text.n &&
            common_check_label(n->text, &err))
            decode_fail(d, n, FIND_ENVELOPE, "%s", err.text);
    } else if (str_eq(n->key, STR("labels"))) {
        if (decode_fits(d, &labels_row, n))
            decode_labels(d, &labels_row, n, &d->m->labels);
    } else if (str_eq(n->key, STR("annotations"))) {
        decode_annotations(d, n);
    } else if (str_eq(n->key, STR("creationTimestamp"))) {
        decode_created(d, n);
    } else if (str_eq(n->key, STR("generateName"))) {
        decode_point_at_key(decode_fail(d, n, FIND_UNSUPPORTED,
                                        "generateName is not supported: give the object a name"),
                            n);
    } else {
        fail_metadata(d, n);
    }
}

/* null is the same as nothing. */
static struct str metadata_text(const struct node *root, const char *dotted)
{
    const struct node *n = node_path(root, dotted);

    return n && n->kind != NODE_NULL ? n->text : STR_NONE;
}

static void decode_namespace(const struct decoder *d, const struct node *root, struct str given)
{
    struct str named = metadata_text(root, "metadata.namespace");

    d->m->ns = named.n ? named : given.n ? given : STR("default");
    if (given.n && !str_eq(d->m->ns, given))
        decode_fail(d, node_path(root, "metadata.namespace"), FIND_ENVELOPE,
                    "the document names the namespace %.*s, but --namespace is %.*s", STR_ARG(named), STR_ARG(given));
}

static void decode_metadata(const struct decoder *d, const struct node *root, struct str ns)
{
    const struct node *meta = node_get(root, STR("metadata"));
    const struct node *name = meta ? node_get(meta, STR("name")) : NULL;
    struct str misplaced = metadata_text(root, "name"); /* which is reported, and so not missing, too */

    d->m->name = metadata_text(root, "metadata.name");
    if (d->m->name.n == 0)
        d->m->name = misplaced;
    if (d->m->kind->is_namespaced)
        decode_namespace(d, root, ns);
    if (!meta || meta->kind == NODE_NULL) {
        if (misplaced.n == 0)
            decode_fail_missing(d, root, "metadata", str_ends(d->m->file, STR(".ini")) ? "write [KIND NAME]" : "a name at least");
        return;
    }
    if (!decode_is(d, meta, NODE_MAP, "a map"))
        return;
    if ((!name || decode_is_empty(name)) && misplaced.n == 0)
        decode_fail_missing(d, meta, "name", "the name of the object");
    for (const struct node *c = meta->first; c; c = c->next)
        decode_metadata_member(d, c);
}

static void fail_top_level(const struct decoder *d, const struct node *n)
{
    struct finding *x = decode_fail(d, n, FIND_UNKNOWN_FIELD, "unknown field \"%.*s\" beside metadata and spec",
                                    STR_ARG(n->key));

    decode_point_at_key(x, n);
    x->hint = schema_suggest(&envelope, n->key, d->f->arena);
    if (x->hint.n == 0 && d->m->kind->spec && schema_find(d->m->kind->spec, n->key))
        x->hint = STR("it belongs under spec");
    else if (x->hint.n == 0 && schema_find(&ini_metadata, n->key))
        x->hint = STR("it belongs under metadata");
}

static void check_top_level(const struct decoder *d, const struct node *root)
{
    static const struct str known[] = {STR_INIT("apiVersion"), STR_INIT("kind"),
                                       STR_INIT("metadata"), STR_INIT("spec"), STR_INIT("status")};
    /* Kubernetes keeps these of a ServiceAccount outside of any spec. */
    static const struct str account[] = {STR_INIT("secrets"), STR_INIT("imagePullSecrets"),
                                         STR_INIT("automountServiceAccountToken")};

    for (const struct node *c = root->first; c; c = c->next) {
        bool found = false, is_account = false;

        for (size_t i = 0; i < COUNT(known); i++)
            found = found || str_eq(c->key, known[i]);
        for (size_t i = 0; i < COUNT(account); i++)
            is_account = is_account || str_eq(c->key, account[i]);
        if (found)
            continue;
        if (d->m->kind->id == KIND_SERVICE_ACCOUNT && is_account)
            decode_point_at_key(
                decode_fail(d, c, FIND_UNSUPPORTED,
                            "%.*s is not supported: an account is only a name in an identity "
                            "here; leave it out",
                            STR_ARG(c->key)),
                c);
        else
            fail_top_level(d, c);
    }
}

static void *decode_spec(const struct decoder *d, const struct node *root)
{
    const struct schema *s = d->m->kind->spec;
    struct node *spec = node_get(root, STR("spec"));
    void *out;

    if (!s) {
        /* Kubernetes writes spec.finalizers into every Namespace. */
        if (spec && !decode_is_empty(spec) && d->m->kind->id != KIND_NAMESPACE)
            decode_fail(d, spec, FIND_UNKNOWN_FIELD, "kind %s has no spec", d->m->kind->name);
        return NULL;
    }
    out = arena_zalloc(d->a, s->size);
    schema_defaults(s, out);
    if (!spec || spec->kind == NODE_NULL)
        spec = node_new(d->a, NODE_MAP);
    if (!spec->parent) {
        const struct node *meta = node_get(root, STR("metadata"));

        spec->line = meta ? meta->line : root->line;
        spec->column = meta ? meta->column : root->column;
        spec->key = STR("spec");
        spec->key_line = spec->line;
        spec->key_column = spec->column;
    }
    decode_message(d, s, spec, out);
    return out;
}

/* Are there fields of the spec without `spec:` above them? */
static bool lacks_spec_line(const struct kind *k, const struct node *root)
{
    bool found = false;

    for (const struct node *c = root->first; k->spec && c; c = c->next)
        found = found || schema_find(k->spec, c->key);
    return found && !node_get(root, STR("spec"));
}

/* The object as far as it could be read, so that the checks of validate.h can add to the findings;
 * NULL if its kind is not taken. It has only its metadata if a list is over its bound. */
static struct object *decode_partly(const struct node *root, const struct node_document *doc,
                                    const struct documents_how *how, struct arena *a,
                                    struct findings *f)
{
    struct object *o = ARENA_NEW(a, struct object);
    bool is_cut = false;
    struct decoder d = {.a = a, .f = f, .m = &o->meta, .how = how, .is_cut = &is_cut};

    o->node = root;
    o->meta.file = doc->file;
    o->meta.document = doc->number;
    o->meta.line = root->line;
    o->meta.column = root->column;
    if (!decode_is(&d, root, NODE_MAP, "a map with apiVersion, kind, metadata and spec"))
        return NULL;
    o->meta.kind = decode_kind(&d, root);
    if (!o->meta.kind)
        return NULL;
    decode_metadata(&d, root, how->ns);
    check_top_level(&d, root);
    if (lacks_spec_line(o->meta.kind, root))
        return NULL; /* each was told that it belongs there */
    o->spec = decode_spec(&d, root);
    if (is_cut)
        *o = (struct object){.meta = o->meta};
    return o;
}

int decode_settings(const struct schema *s, const struct node *n, struct str file, struct arena *a,
                    void *out, struct findings *f)
{
    struct object_meta m = {.file = file, .line = n->line, .column = n->column};
    struct decoder d = {.a = a, .f = f, .m = &m, .is_settings = true};
    size_t before = f->errors;

    memset(out, 0, s->size);
    schema_defaults(s, out);
    decode_message(&d, s, n, out);
    return f->errors == before ? 0 : -1;
}

/* ---- documents ---- */

static bool is_list(const struct node *root)
{
    return root->kind == NODE_MAP && str_eq(node_text(root, "kind"), STR("List"));
}

/* Where documents go. */
struct intake {
    struct arena *a;
    struct object_list *out;
    struct findings *f;
    const struct documents_how *how;
};

static size_t errors_that_count(const struct intake *in)
{
    return in->how->takes_not_yet ? findings_errors_besides(in->f, FIND_NOT_YET) : in->f->errors;
}

static bool names_kind(struct str list, struct str kind)
{
    struct str item;

    if (str_eq(list, STR("all")))
        return true;
    while (str_next(&list, ',', &item)) {
        if (str_eq_nocase(str_trim(item), kind))
            return true;
    }
    return false;
}

bool documents_skips_kind(struct str skip_kinds, const struct kind *k)
{
    return k->is_translated &&
           (names_kind(skip_kinds, str_from(k->name)) || names_kind(skip_kinds, str_from(kind_word(k))));
}

static bool is_passed_by(const struct intake *in, const struct node *root)
{
    const struct kind *k = kind_of_document(root);
    struct str kind = node_text(root, "kind");

    if (k)
        return documents_skips_kind(in->how->skip_kinds, k);
    return kind.n && names_kind(in->how->skip_kinds, kind);
}

static void pass_by(const struct intake *in, const struct node *root,
                    const struct node_document *doc)
{
    const struct node *meta = node_get(root, STR("metadata"));
    const struct kind *k = kind_of_document(root);
    struct finding *x;
    struct object_meta m = {.file = doc->file,
                            .document = doc->number,
                            .line = root->line,
                            .column = root->column,
                            .name = meta ? node_text(meta, "name") : STR_NONE};

    x = object_report(in->f, &m, node_get(root, STR("kind")), FIND_WARNING, SEVERITY_WARNING,
                      "%.*s %.*s is skipped", STR_ARG(node_text(root, "kind")), STR_ARG(m.name));
    if (k && has_version(k, node_text(root, "apiVersion")))
        x->hint = STR("weft now supports this kind: to use it, name only the other kinds in "
                      "--skip-kinds");
    if ((!k || k->id == KIND_BACKEND_TLS_POLICY) && in->how->skipped && !in->how->is_for_deletion) {
        struct skipped_document *s = ARENA_NEW(in->a, struct skipped_document);

        m.ns = node_text(root, "metadata.namespace");
        if (m.ns.n == 0)
            m.ns = in->how->ns.n ? in->how->ns : STR("default");
        *s = (struct skipped_document){*in->how->skipped, m, root, !str_eq(in->how->skip_kinds, STR("all"))};
        *in->how->skipped = s;
    }
}

/* An unsafe document can be deleted. */
static void validate_deleted(const struct object *o, const struct finding *decoding, struct findings *f)
{
    struct findings own;

    findings_init(&own, f->arena);
    validate_object(o, decoding, &own);
    for (const struct finding *x = own.first; x; x = x->next) {
        if (!x->is_unsafe)
            findings_take(f, x);
    }
}

static void take_object(const struct intake *in, const struct node *root,
                        const struct node_document *doc)
{
    size_t before = errors_that_count(in);
    const struct finding *last = in->f->last;
    struct object *o;

    if (read_budget_is_spent(in->how->budget))
        return;
    if (root->kind == NODE_MAP && is_passed_by(in, root)) {
        pass_by(in, root, doc);
        return;
    }
    o = decode_partly(root, doc, in->how, in->a, in->f);
    if (o && o->node)
        (in->how->is_for_deletion ? validate_deleted : validate_object)(o, last ? last->next : in->f->first, in->f);
    if (o && errors_that_count(in) == before)
        object_list_add(in->out, in->a, o);
}

static void take_translated(const struct intake *in, const struct node *root,
                            const struct node_document *doc)
{
    const struct node *list =
        in->how->translate ? in->how->translate(in->how->translate_arg, root, doc, in->a, in->f)
                           : NULL;

    if (!list)
        take_object(in, root, doc);
    for (const struct node *c = list ? list->first : NULL; c; c = c->next)
        take_object(in, c, doc);
}

static void take_list(const struct intake *in, const struct node_document *doc)
{
    struct object_meta m = {.file = doc->file,
                            .document = doc->number,
                            .line = doc->root->line,
                            .column = doc->root->column};
    struct decoder d = {.a = in->a, .f = in->f, .m = &m};
    const struct node *items = node_get(doc->root, STR("items"));

    if (!str_eq(node_text(doc->root, "apiVersion"), STR("v1")))
        decode_fail(&d, doc->root, FIND_ENVELOPE, "a List has apiVersion: v1");
    for (const struct node *c = doc->root->first; c; c = c->next) {
        if (!str_eq(c->key, STR("apiVersion")) && !str_eq(c->key, STR("kind")) &&
            !str_eq(c->key, STR("metadata")) && !str_eq(c->key, STR("items")))
            decode_point_at_key(decode_fail(&d, c, FIND_UNKNOWN_FIELD,
                                            "unknown field \"%.*s\" in a List", STR_ARG(c->key)),
                                c);
    }
    if (!items || items->kind == NODE_NULL ||
        !decode_is(&d, items, NODE_LIST, "a list of documents"))
        return;
    for (const struct node *c = items->first; c; c = c->next)
        take_translated(in, c, doc);
}

const char *const document_endings[] = {".yaml", ".yml", ".json", ".ini", NULL};

static bool has_ending(struct str file, struct str ending)
{
    return file.n >= ending.n && str_eq_nocase(str_sub(file, file.n - ending.n, file.n), ending);
}

/* The one place where it is decided: a file's ending, else the first character that counts. */
static enum syntax syntax_of(struct str text, struct str file)
{
    struct str start = str_trim(text);

    if (has_ending(file, STR(".ini")))
        return SYNTAX_INI;
    if (!has_ending(file, STR(".yaml")) && !has_ending(file, STR(".yml")) && ini_doc_is(text))
        return SYNTAX_INI;
    if (has_ending(file, STR(".json")) && str_starts(start, STR("/"))) /* a comment, as some editors allow: JSON's reader says it */
        return SYNTAX_JSON;
    return start.n && (start.p[0] == '{' || start.p[0] == '[') ? SYNTAX_JSON : SYNTAX_YAML;
}

/* Is a text that is not JSON meant as YAML, which may begin alike? One that is neither gets JSON's
 * errors, unless its first key is not quoted. */
static bool is_flow_yaml(struct str text, struct str file, struct read_budget *budget)
{
    const bool is_map = str_starts(str_trim(text), STR("{"));
    const bool has_quoted_key = str_starts(str_trim(str_sub(str_trim(text), 1, text.n)), STR("\""));
    struct node_document *documents;
    struct findings ignored;
    struct arena a;
    bool is;

    arena_init(&a);
    findings_init(&ignored, &a);
    is = (is_map && !has_quoted_key) ||
         yaml_parse_within(text, file, budget, &a, &documents, &ignored) == 0 ||
         read_budget_is_spent(budget);
    arena_done(&a);
    return is;
}

static int read_json(struct str text, struct str file, struct read_budget *budget, struct arena *a,
                     struct node_document **out, struct findings *f)
{
    struct node_document single = {.file = file, .number = 1, .length = text.n};

    (void)read_budget_add_document(budget); /* if it is too many, the first value is refused */
    if (json_parse_within(text, file, budget, a, &single.root, f))
        return -1;
    *out = arena_copy(a, &single, sizeof(single));
    return 0;
}

/* Each attempt begins with the same budget. */
static int read_json_or_yaml(struct str text, struct str file, struct read_budget *budget,
                             struct arena *a, struct node_document **out, struct findings *f)
{
    const struct read_budget before = budget ? *budget : (struct read_budget){0};
    struct read_budget trial = before;
    struct findings own;

    findings_init(&own, f->arena);
    if (read_json(text, file, budget, a, out, &own) == 0)
        return 0;
    if (read_budget_is_spent(budget) || !is_flow_yaml(text, file, budget ? &trial : NULL)) {
        findings_take(f, own.first);
        return -1;
    }
    if (budget)
        *budget = before;
    return yaml_parse_within(text, file, budget, a, out, f);
}

static int read_documents(struct str text, struct str file, const struct documents_how *how,
                          struct arena *a, struct node_document **out, struct findings *f)
{
    switch (how->syntax == SYNTAX_AUTO ? syntax_of(text, file) : how->syntax) {
    case SYNTAX_JSON:
        if (how->syntax == SYNTAX_AUTO && !has_ending(file, STR(".json")))
            return read_json_or_yaml(text, file, how->budget, a, out, f);
        return read_json(text, file, how->budget, a, out, f);
    case SYNTAX_INI:
        return ini_doc_parse(text, file, how->budget, a, out, f);
    case SYNTAX_AUTO:
    case SYNTAX_YAML:
        break;
    }
    return yaml_parse_within(text, file, how->budget, a, out, f);
}

int documents_load(struct str text, struct str file, const struct documents_how *how,
                   struct arena *a, struct node_document **out, struct findings *f)
{
    *out = NULL;
    if (read_budget_is_spent(how->budget) || encoding_read(text, file, a, &text, f) ||
        read_documents(text, file, how, a, out, f))
        return -1;
    if (!*out)
        findings_add(f, FIND_WARNING, SEVERITY_WARNING, "there is no document in it")->file = file;
    return 0;
}

void documents_decode(const struct node_document *docs, const struct documents_how *how,
                      struct arena *a, struct object_list *out, struct findings *f)
{
    const struct intake in = {a, out, f, how};

    for (const struct node_document *doc = docs; doc; doc = doc->next) {
        if (is_list(doc->root))
            take_list(&in, doc);
        else
            take_translated(&in, doc->root, doc);
    }
}

int documents_read(struct str text, struct str file, const struct documents_how *how,
                   struct arena *a, struct object_list *out, struct findings *f)
{
    const struct intake in = {a, out, f, how};
    size_t before = errors_that_count(&in);
    struct node_document *docs;
    int rc = documents_load(text, file, how, a, &docs, f);

    documents_decode(docs, how, a, out, f);
    return rc == 0 && errors_that_count(&in) == before ? 0 : -1;
}

int documents_parse(struct str text, struct str file, enum syntax syntax, struct arena *a,
                    struct object_list *out, struct findings *f)
{
    const struct documents_how how = {.syntax = syntax};

    return documents_read(text, file, &how, a, out, f);
}
