/* The checks of one document. Findings that follow from an error already reported are suppressed.
 */
#include "mesh/document/validate.h"

#include "mesh/format/finding_codes.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway_responses.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/service.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/expected_traffic.h"

/* "/spec/ports" of "/spec/ports/0". */
static struct str parent_of(struct str pointer)
{
    while (pointer.n > 0 && pointer.p[pointer.n - 1] != '/')
        pointer.n--;
    return str_sub(pointer, 0, pointer.n ? pointer.n - 1 : 0);
}

static bool is_element(struct str pointer)
{
    size_t from = parent_of(pointer).n + 1;

    return str_uint(str_sub(pointer, from, pointer.n), 0, UINT64_MAX, &(uint64_t){0});
}

/* Return the innermost list element at or around the pointer, or else the spec. */
static struct str element_around(struct str pointer)
{
    while (!is_element(pointer) && parent_of(pointer).n > 0)
        pointer = parent_of(pointer);
    return pointer;
}

/* Return the scope in which the value at `pointer` is checked: its list element. A whole element,
 * and its name, are checked in the scope around the list. */
static struct str checked_with(struct str pointer)
{
    struct str element = element_around(pointer), member = str_sub(pointer, element.n, pointer.n);

    if (is_element(element) && (member.n == 0 || str_eq(member, STR("/name"))))
        return element_around(parent_of(parent_of(element)));
    return element;
}

static bool lies_in(struct str inner, struct str outer)
{
    return str_starts(inner, outer) && (inner.n == outer.n || inner.p[outer.n] == '/');
}

/* An unsupported field was still decoded correctly, and causes no further findings. */
static bool is_understood(const struct finding *x)
{
    return x->code == FIND_NOT_YET || x->code == FIND_UNSUPPORTED;
}

/* Report whether a value was rejected, so that the checks see its default. */
static bool is_misread(const struct finding *x)
{
    return x->severity == SEVERITY_ERROR && !is_understood(x) && lies_in(x->pointer, STR("/spec"));
}

/* A finding in the scope of a rejected value is most likely its consequence. */
static bool is_caused_by(const struct finding *x, const struct finding *misread)
{
    struct str from = misread->pointer;

    if (is_understood(x))
        return str_eq(parent_of(x->pointer), parent_of(from));
    return lies_in(from, x->pointer) || lies_in(x->pointer, checked_with(from));
}

static bool is_echo(const struct finding *x, const struct finding *decoding)
{
    for (; decoding; decoding = decoding->next) {
        if (is_misread(decoding) && is_caused_by(x, decoding))
            return true;
    }
    return false;
}

static bool has_misread(const struct finding *x)
{
    while (x && !is_misread(x))
        x = x->next;
    return x != NULL;
}

/* ---- annotations ---- */

#define LOCKED_ANNOTATION "weft/locked" /* see cmd/server/auth/confine.c */

static const char *const annotations[] = {
    SUPPRESS_ANNOTATION,        IGNORE_PATH_CASE_ANNOTATION, EXPORT_TO_ANNOTATION,
    GATEWAY_SCOPE_ANNOTATION,   COMPRESSION_ANNOTATION,      COMPRESSION_TYPES_ANNOTATION,
    ERROR_PAGE_TYPE_ANNOTATION, INTERCEPT_ERRORS_ANNOTATION, JWKS_AUTHORITIES_ANNOTATION,
    "istio.io/dry-run",         EXPECTED_ANNOTATION,         BY_ADDRESS_ANNOTATION,
    MONITORS_ANNOTATION,        BORROWED_RULES_ANNOTATION,   NULL};

/* `known` ends with NULL, and may be NULL. */
static void check_spelling(const struct check *c, const struct node *n, const char *const *known)
{
    for (; known && *known; known++) {
        size_t distance = str_distance(n->key, str_from(*known), 2);

        if (distance > 0 && distance <= 2)
            WARN_AS(c, FIND_ANNOTATION, n, "the annotation %.*s has no effect", STR_ARG(n->key))
                ->hint = arena_printf(c->f->arena, "did you mean %s?", *known);
    }
}

static void check_expected(const struct check *c, const struct object *o, const struct node *n)
{
    const struct destination_rule *rule = o->spec;
    struct str unknown;

    (void)expected_parse(n->text, &unknown); /* only its mistakes matter here */
    if (o->meta.kind->id != KIND_DESTINATION_RULE || (rule && str_has(rule->host, '*')))
        WARN_AS(c, FIND_ANNOTATION, n,
                "the annotation %s has an effect only on a DestinationRule for one host",
                EXPECTED_ANNOTATION);
    else if (unknown.n > 0)
        WARN_AS(c, FIND_ANNOTATION, n,
                "\"%.*s\" is not cancelled, rejected, waiting, slow or bursts", STR_ARG(unknown));
}

/* The annotations that restrict something. */
static const struct {
    const char *name;
    enum kind_id kind; /* KIND_COUNT: any */
} restricting[] = {
    {FLOOR_ANNOTATION, KIND_PEER_AUTHENTICATION},
    {GATEWAY_SCOPE_ANNOTATION, KIND_GATEWAY},
    {JWKS_AUTHORITIES_ANNOTATION, KIND_REQUEST_AUTHENTICATION},
    {EXPORT_TO_ANNOTATION, KIND_SERVICE},
    {LOCKED_ANNOTATION, KIND_COUNT},
};

/* A slip of a letter or two, a lost ending as in weft/lock, or the same name under another prefix,
 * such as weft.io/floor. */
static bool resembles(struct str key, struct str name)
{
    struct str prefix;
    const size_t most = name.n > 12 || key.n == name.n ? 2 : 1;

    if (str_distance(key, name, most) <= most || (key.n + 2 == name.n && str_starts(name, key)))
        return true;
    return str_cut(&name, '/', &prefix) && str_starts_nocase(key, prefix) && key.n > name.n &&
           str_ends(key, name) && str_has(STR("/."), key.p[key.n - name.n - 1]);
}

/* Returns true if there is a finding. */
static bool check_restricting(const struct check *c, const struct node *n, const char *what)
{
    for (size_t i = 0; i < COUNT(restricting); i++) {
        const struct str name = str_from(restricting[i].name);

        if ((restricting[i].kind != KIND_COUNT && restricting[i].kind != c->m->kind->id) ||
            !resembles(n->key, name) || labels_have_key(&c->m->annotations, name))
            continue;
        UNSAFE_IF(!str_eq(n->text, STR("false")), c, FIND_ANNOTATION, n,
                  "the %s %.*s has no effect", what, STR_ARG(n->key))
            ->hint = arena_printf(c->f->arena, "did you mean the annotation %.*s?", STR_ARG(name));
        return true;
    }
    return false;
}

/* Annotations are free text, so only those that resemble one with a meaning are reported. */
static void check_annotations(const struct check *c, const struct object *o)
{
    const struct node *all = o->node ? node_path(o->node, "metadata.annotations") : NULL;

    for (const struct node *n = all ? all->first : NULL; n; n = n->next) {
        struct str name;

        if (check_restricting(c, n, "annotation"))
            continue;
        if (str_eq(n->key, STR(SUPPRESS_ANNOTATION)) && finding_code_find_unknown(n->text, &name))
            WARN_AS(c, FIND_ANNOTATION, n, "\"%.*s\" is not a code; weft help codes lists them",
                    STR_ARG(name));
        if (str_eq(n->key, STR(EXPECTED_ANNOTATION)))
            check_expected(c, o, n);
        if (o->meta.kind->id != KIND_GATEWAY && gateway_is_response_annotation(n->key))
            WARN_AS(c, FIND_ANNOTATION, n, "the annotation %.*s has an effect only on a Gateway%s",
                    STR_ARG(n->key), o->meta.kind->is_translated ? " of networking.istio.io" : "");
        check_spelling(c, n, annotations);
        for (const struct document_module *const *m = document_modules; *m; m++)
            check_spelling(c, n, (*m)->annotations);
    }
    for (const struct node *n = o->node ? node_first(o->node, "metadata.labels") : NULL; n;
         n = n->next)
        (void)check_restricting(c, n, "label"); /* a label has no other checks here */
}

/* ---- habits from other INI files ---- */

static bool is_text_of_lines(const struct node *n)
{
    return str_has_word(STR("inlineCode jwks string"), n->key) ||
           str_starts(n->text, STR("-----BEGIN "));
}

/* Return what an unquoted value contains that was probably meant as syntax, or NULL. */
static const char *literal_syntax(const struct node *n)
{
    size_t at;

    if (!n->is_unquoted_ini)
        return NULL;
    if (str_has(n->text, '\n'))
        return is_text_of_lines(n) ? NULL : "the line break before each indented line is";
    if (str_find(n->text, STR(" #"), &at) || str_find(n->text, STR("\t#"), &at))
        return "'#' and what follows it are";
    if (n->text.n > 1 && str_starts(n->text, STR("'")) && str_ends(n->text, STR("'")))
        return "the single quotes are";
    return n->parent && n->parent->kind == NODE_LIST && str_has(n->text, ',') ? "the comma is"
                                                                              : NULL;
}

static bool is_reported(const struct findings *f, const struct node *n)
{
    const struct finding *x = f->first;

    while (x && (x->line != n->line || x->column != n->column))
        x = x->next;
    return x != NULL;
}

static void check_ini_texts(const struct check *c, const struct object *o)
{
    const struct node *root = o->node;

    for (const struct node *n = root; n;) {
        const char *syntax = literal_syntax(n);

        if (syntax && !is_reported(c->f, n))
            UNSAFE_IF(protection_depends_on(o, n), c, FIND_INI_LITERAL, n, "%s part of the value",
                      syntax);
        if (n->first) {
            n = n->first;
            continue;
        }
        while (n != root && !n->next)
            n = n->parent;
        n = n == root ? NULL : n->next;
    }
}

/* ---- all ---- */

void validate_object(const struct object *o, const struct finding *decoding, struct findings *f)
{
    struct findings own;
    struct check c = {&o->meta, &own};
    bool is_wrong;

    findings_init(&own, f->arena);
    if (o->meta.kind->validate)
        o->meta.kind->validate(&c, o->spec);
    check_annotations(&c, o);
    if (o->node)
        check_ini_texts(&c, o);
    is_wrong = has_misread(decoding) || has_misread(own.first); /* warnings are then omitted */
    for (const struct finding *x = own.first; x; x = x->next) {
        if (x->severity == SEVERITY_WARNING ? !is_wrong : !is_echo(x, decoding))
            findings_take(f, x);
    }
}

void validate_duplicates(const struct object_list *applied, struct findings *f)
{
    struct arena scratch;
    struct map seen;

    arena_init(&scratch);
    map_init(&seen);
    for (size_t i = 0; i < applied->count; i++) {
        struct object *o = applied->items[i];
        struct check c = {&o->meta, f};
        struct str label = object_label(&scratch, &o->meta);
        const struct object *first = map_get(&seen, label);

        if (!first) {
            map_put(&seen, label, o);
            continue;
        }
        FAIL(&c, o->node, FIND_DUPLICATE, "%.*s is given twice; first at %.*s:%u", STR_ARG(label),
             STR_ARG(first->meta.file), first->meta.line)
            ->hint = STR("keep one of them");
    }
    map_done(&seen);
    arena_done(&scratch);
}
