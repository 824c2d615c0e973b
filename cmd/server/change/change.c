#include "cmd/server/change/change.h"

#include "cmd/server/auth/confine.h"
#include "cmd/server/change/gateway_hosts.h"
#include "cmd/server/change/old_agents.h"
#include "cmd/server/change/owner.h"
#include "cmd/server/change/partial.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/change/renewal.h"
#include "cmd/server/change/reopening.h"
#include "cmd/server/change/restored.h"
#include "cmd/server/change/unconfirmed.h"
#include "cmd/server/publish/documents.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/plain_callers.h"
#include "cmd/server/state/module.h"
#include "mesh/analysis/access_change.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/catalog/selectors.h"
#include "mesh/document/encode.h"
#include "mesh/document/validate.h"
#include "mesh/format/json.h"
#include "mesh/kinds/message_text.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define STEP_OBJECTS 200u /* a change of no more documents is made in one turn of the loop */
#define FEW_OBJECTS  16u  /* these and their addresses usually fit into one transaction */

/* A text as it was sent. */
struct sent_text {
    struct sent_text *next;
    struct str file, text;
    struct str rest; /* the text from `line` on; `line` is 0 before the first search */
    unsigned line;
};

/* ---- reading ---- */

void change_init(struct change *x, struct arena *a)
{
    *x = (struct change){.arena = a, .expect = -1, .expect_document = -1, .restore = -1};
    findings_init(&x->findings, a);
}

void change_read(struct change *x, struct str text, struct str file, enum syntax syntax)
{
    struct findings *f = &x->findings;
    const struct documents_how how = {.syntax = syntax,
                                      .budget = &x->budget,
                                      .is_for_deletion = x->deleting && !x->is_partial,
                                      .skip_kinds = x->skip_kinds,
                                      .skipped = &x->skipped,
                                      .ns = x->ns};
    struct sent_text *sent = ARENA_NEW(x->arena, struct sent_text);
    size_t before = x->objects.count;

    *sent = (struct sent_text){.next = x->texts, .file = file, .text = text};
    x->texts = sent;

    if (documents_read(text, file, &how, x->arena, &x->objects, f))
        return; /* change_step looks at the findings */
    /* A template or a download that fails leaves an empty file. */
    if (x->prunes && x->objects.count == before && (!x->skip_kinds.n || !str_trim(text).n))
        findings_add(f, FIND_ENVELOPE, SEVERITY_ERROR,
                     "--prune would delete what this empty file held: fill it, or remove it")
            ->file = file;
    if (x->deleting)
        x->deletion_count = x->objects.count;
}

void change_add_deletion(struct change *x, const struct object_meta *m)
{
    struct object *gone = ARENA_NEW(x->arena, struct object); /* it has no file */

    gone->meta = (struct object_meta){
        .kind = m->kind, .ns = arena_str(x->arena, m->ns), .name = arena_str(x->arena, m->name)};
    object_list_add(&x->objects, x->arena, gone);
    x->deletion_count++;
}

bool change_passes_over(const struct change *x, const struct object *stored)
{
    return x->namespaces.n > 0 && stored &&
           (!namespace_list_has(x->namespaces, object_namespace(&stored->meta)) ||
            confine_is_locked(stored));
}

bool change_deletes(const struct change *x, size_t i)
{
    return i >= x->objects.count - x->deletion_count;
}

void change_find_others(const struct change *x, struct access_others *out)
{
    const struct server_state *s = x->to->server;
    struct map changed = {0};
    struct arena a;
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);

    *out = (struct access_others){.root_namespace = str_from(s->settings.root_namespace)};
    arena_init(&a);
    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++)
        access_others_add(out, x->objects.items[i]);
    for (size_t i = 0; i < x->comparison.count; i++) {
        const struct revision_object *o = &x->comparison.pairs[i].after;
        const struct object_meta m = {.kind = kind_find(o->kind), .ns = o->ns, .name = o->name};

        if (m.kind)
            map_put(&changed, object_label(&a, &m), out);
    }
    for (size_t i = 0; i < count; i++) {
        if (!map_get(&changed, object_label(&a, &all[i]->meta)))
            access_others_add(out, all[i]);
    }
    map_done(&changed);
    arena_done(&a);
}

static enum change_outcome next_stage(struct change *x)
{
    x->stage++;
    x->next = 0;
    return CHANGE_GOING;
}

/* The end of the objects that this step handles. */
static size_t step_end(const struct change *x, size_t count)
{
    return MIN(x->next + STEP_OBJECTS, count);
}

/* ---- the objects of a rollback ---- */

static enum change_outcome compare(struct change *x)
{
    struct revisions *r = x->to->server->revisions;
    const int64_t from = x->reverts ? x->restore + 1 : revision_current(r);
    struct err *err = &x->result->err;
    bool is_done;

    if (x->restore < 0)
        return next_stage(x);
    if (x->is_undo && revision_unconfirmed(r) != from) {
        (void)err_set(err, ERR_CONFLICT, "it no longer awaits confirmation");
        return CHANGE_FAILED;
    }
    if (from > revision_current(r)) {
        (void)err_set(err, ERR_MISSING, "there is no revision %lld; weft history lists them",
                      (long long)from);
        return CHANGE_FAILED;
    }
    if ((x->next++ == 0 &&
         revision_compare_begin(r, from, x->restore, x->arena, &x->comparison, err)) ||
        revision_compare_step(r, &x->comparison, &is_done, err))
        return CHANGE_FAILED;
    if (!is_done)
        return CHANGE_GOING;
    if (restored_select(x, err))
        return CHANGE_FAILED;
    return x->result->conflicts.errors ? CHANGE_OUTDATED : next_stage(x);
}

static int restore_object(struct change *x, const struct revision_object *o)
{
    size_t i = x->objects.count;

    if (documents_parse(o->object, o->file, SYNTAX_JSON, x->arena, &x->objects, &x->findings) ||
        x->objects.count != i + 1)
        return 0; /* the findings say why this version cannot use it */
    x->objects.items[i]->meta.line = o->line;
    x->restored[i].created_ms = o->created_ms;
    if (o->ref.n == 0) /* no revision has had this version */
        return 0;
    return revision_source(x->to->server->revisions, o, x->arena, &x->restored[i].source,
                           &x->result->err);
}

static enum change_outcome restore(struct change *x)
{
    const struct revision_pair *pairs = x->comparison.pairs;
    size_t count = x->comparison.count;

    if (count > 0 && x->next == 0)
        x->restored = ARENA_ARRAY(x->arena, count, struct revision_change);
    for (size_t end = step_end(x, count); x->next < end; x->next++) {
        if (pairs[x->next].after.object.n && restore_object(x, &pairs[x->next].after))
            return CHANGE_FAILED;
    }
    if (x->next < count)
        return CHANGE_GOING;
    for (size_t i = 0; i < count; i++) {
        const struct revision_object *o = &pairs[i].after;
        const struct object_meta m = {.kind = kind_find(o->kind), .ns = o->ns, .name = o->name};

        if (o->object.n == 0 && m.kind)
            change_add_deletion(x, &m);
    }
    return next_stage(x);
}

/* ---- checking ---- */

static enum restoration restoration_of(const struct server_state *s, const struct change *x)
{
    if (x->restore < 0)
        return RESTORES_NOTHING;
    if (x->restore + 1 != revision_current(s->revisions) &&
        (x->reverts || x->restored_namespaces.n))
        return RESTORES_SOME;
    return x->restored_kind ? RESTORES_SOME : RESTORES_ALL;
}

/* References are checked in the whole set, because removing a subset may break a rule that this
 * change does not touch. Warnings are given only for the documents that were sent. */
static void check_set(struct server_state *s, struct change *x)
{
    struct validate_scope scope = registered_scope(s);

    scope.own_namespaces = x->namespaces;
    scope.skipped = x->skipped;
    scope.restores = restoration_of(s, x);
    validate_change(publish_index(s->publish), &x->objects, x->deletion_count, &scope,
                    &x->findings);
    gateway_hosts_check(x);
    (void)server_modules_change(x, SERVER_CHANGE_CHECK);
    if (x->findings.errors > 0)
        return;
    (void)server_modules_change(x, SERVER_CHANGE_WARN);
    renewal_warn_of_lost_names(x);
    old_agents_warn(x);
    if (x->dry_run && hold_is_on(s))
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "no host gets this while the server may be behind its hosts")
            ->hint = STR("see weft status");
}

/* The objects of the change are complete after this step. */
static enum change_outcome complete(struct change *x)
{
    struct publish *p = x->to->server->publish;

    if (x->findings.errors == 0)
        validate_duplicates(&x->objects, &x->findings);
    if (x->findings.errors == 0 && x->is_partial)
        partial_complete(x);
    if (x->findings.errors == 0 && !x->is_undo)
        message_text_check(&x->objects, x->objects.count - x->deletion_count, &x->findings);
    if (x->findings.errors == 0 && !x->is_undo)
        old_agents_check_curves(x);
    if (x->findings.errors == 0 && !x->is_undo)
        old_agents_check_borrowers(x);
    if (x->findings.errors)
        return CHANGE_INVALID;
    if (x->restore < 0)
        owner_settle(x, p, &x->result->conflicts);
    for (size_t i = x->objects.count - x->deletion_count; i < x->objects.count; i++) {
        struct object *o = x->objects.items[i];
        const struct object *stored = validate_index_find(publish_index(p), &o->meta);

        if (stored && !o->node)
            o->spec = stored->spec;
    }
    return next_stage(x);
}

static struct confinement confinement_of(const struct change *x)
{
    const struct server_state *s = x->to->server;
    struct confinement limits = {.server = s,
                                 .stored = publish_index(s->publish),
                                 .derivation = publish_derivation(s->publish),
                                 .namespaces = x->namespaces};

    limits.objects = publish_objects(s->publish, &limits.object_count);
    return limits;
}

/* The undoing of an unconfirmed change must not depend on what hosts have registered since. */
static enum change_outcome check(struct change *x)
{
    struct server_state *s = x->to->server;

    if (x->namespaces.n) {
        const struct confinement limits = confinement_of(x);

        confine_change(&limits, &x->objects, x->deletion_count, &x->findings);
    } else if (x->is_of_editor) {
        (void)server_modules_change(x, SERVER_CHANGE_CONFINE);
    }
    if (!x->is_undo && x->findings.errors == 0)
        check_set(s, x);
    return x->findings.errors ? CHANGE_INVALID : next_stage(x);
}

static bool is_peer_policy(const struct object *o)
{
    return o->meta.kind->id == KIND_PEER_AUTHENTICATION;
}

#define RESETS_REMEDY "restart the programs whose connections would be reset, or add --force"

/* The effect of a PeerAuthentication is reported apart. */
static bool writes_guarding_policy(const struct change *x, size_t i)
{
    const struct object *o = x->objects.items[i];

    return !x->deleting && !change_deletes(x, i) && !is_peer_policy(o) && o->spec &&
           selectors_is_access_policy(o);
}

bool change_may_refuse_callers(const struct change *x)
{
    bool may = x->prunes || x->restore >= 0;

    for (size_t i = 0; i < x->objects.count && !may; i++)
        may = is_peer_policy(x->objects.items[i]) || writes_guarding_policy(x, i);
    return may;
}

/* Connections from before an agent's start do not pass it, so no policy can judge them, and the
 * guard resets them. Returns true if the change stops for them. */
static bool stops_for_resets(struct change *x)
{
    struct change_result *out = x->result;
    struct object_list policies = {0};
    struct str callers;

    for (size_t i = 0; !x->is_undo && i < x->objects.count; i++) {
        if (out->results[i] != REVISION_UNCHANGED && writes_guarding_policy(x, i))
            object_list_add(&policies, x->arena, x->objects.items[i]);
    }
    if (policies.count == 0)
        return false;
    out->resets = plain_callers_find_reset(x->to->plain_callers, &x->plaintext, &policies, x->arena,
                                           &callers);
    if (out->resets == 0)
        return false;
    callers = arena_printf(x->arena, "%zu open connection%s from before its agent's start: %.*s",
                           out->resets, out->resets == 1 ? "" : "s", STR_ARG(callers));
    if (x->dry_run || x->is_forced) {
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "the first policy of a service resets %.*s", STR_ARG(callers))
            ->hint = x->is_forced ? STR_NONE : STR(RESETS_REMEDY);
        return false;
    }
    findings_add(&out->conflicts, FIND_CONFLICT, SEVERITY_ERROR,
                 "the first policy of a service would reset %.*s", STR_ARG(callers));
    out->refusal = STR("nothing was changed; " RESETS_REMEDY);
    return true;
}

/* The PeerAuthentications as they are, and as they would be after the change. */
static void find_peer_policies(struct publish *p, const struct change *x,
                               struct object_list *before, struct object_list *after)
{
    struct arena *a = x->arena;
    size_t count;
    struct object *const *head = publish_objects(p, &count);
    struct map replaced;

    map_init(&replaced);
    for (size_t i = 0; i < x->objects.count; i++) {
        struct object *o = x->objects.items[i],
                      *old = validate_index_find(publish_index(p), &o->meta);

        o->meta.created_ms =
            old ? old->meta.created_ms
                : INT64_MAX; /* the oldest counts, so a new one must not look old */
        map_put(&replaced, object_label(a, &o->meta), o);
        if (is_peer_policy(o) && !change_deletes(x, i))
            object_list_add(after, a, o);
    }
    for (size_t i = 0; i < count; i++) {
        if (!is_peer_policy(head[i]))
            continue;
        object_list_add(before, a, head[i]);
        if (!map_get(&replaced, object_label(a, &head[i]->meta)))
            object_list_add(after, a, head[i]);
    }
    map_done(&replaced);
}

/* The callers that use plaintext now and would be refused after the change. */
static struct str find_refused(const struct change_target *to, const struct change *x)
{
    struct str refused;
    struct object_list before = {0}, after = {0};
    size_t policies = 0;
    struct buf b;

    for (size_t k = 0; k < x->objects.count; k++)
        policies += is_peer_policy(x->objects.items[k]);
    if (policies == 0)
        return STR_NONE;
    find_peer_policies(to->server->publish, x, &before, &after);
    buf_init(&b, LIMIT_APPLY_BYTES);
    plain_callers_refused(to->plain_callers, &x->plaintext, before.items, before.count, after.items,
                          after.count, &b);
    refused = b.failed ? STR_NONE : arena_str(x->arena, buf_str(&b));
    buf_done(&b);
    return refused;
}

/* ---- encoding ---- */

/* What is stored must be readable again, or every later publication would stop at it. */
static void check_stored(struct change *x, const struct revision_change *c)
{
    const struct revision_object row = {
        .kind = c->kind, .ns = c->ns, .name = c->name, .object = c->object, .file = c->file};
    struct err err;

    if (documents_prepare(publish_documents(x->to->server->publish),
                          revision_key(x->arena, c->kind, c->ns, c->name), &row, &err))
        findings_add(&x->findings, FIND_VALUE, SEVERITY_ERROR,
                     "%.*s %.*s/%.*s cannot be stored (a fault of this version of weft): %s",
                     STR_ARG(c->kind), STR_ARG(c->ns), STR_ARG(c->name), err.text);
}

/* Documents are looked up in their order in the text, so each line is read once. */
static struct str from_line(struct sent_text *t, unsigned line)
{
    struct str ignored;

    if (t->line == 0 || line < t->line) {
        t->rest = t->text;
        t->line = 1;
    }
    while (t->line < line && str_cut(&t->rest, '\n', &ignored))
        t->line++;
    return t->line < line ? STR_NONE : t->rest;
}

/* The document as it was written, up to the next one of its file. It is kept only for kinds with
 * rules, whose line numbers weft explain shows. */
static struct str source_of(const struct change *x, size_t i)
{
    const struct object_meta *m = &x->objects.items[i]->meta,
                             *next =
                                 i + 1 < x->objects.count ? &x->objects.items[i + 1]->meta : NULL;
    struct sent_text *t = x->texts;
    struct str text, rest;

    if (m->kind->id != KIND_VIRTUAL_SERVICE && m->kind->id != KIND_AUTHORIZATION_POLICY &&
        !kind_is_route(m->kind->id))
        return STR_NONE;
    while (t && !str_eq(t->file, m->file))
        t = t->next;
    if (!t || m->line == 0)
        return STR_NONE;
    text = from_line(t, m->line);
    if (!next || !str_eq(next->file, m->file))
        return text;
    rest = next->line > m->line ? from_line(t, next->line) : text;
    return str_sub(text, 0, text.n - rest.n);
}

static struct str encode_text(struct change *x, struct object *o)
{
    struct arena scratch;
    struct buf text;
    struct str json;

    o->meta.created_ms = 0; /* the store stamps it, at first apply */
    arena_init(&scratch);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(encode_object(o, &scratch), 0, &text);
    json = text.failed ? STR_NONE : arena_str(x->arena, buf_str(&text));
    if (text.failed)
        findings_add(&x->findings, FIND_LIMIT, SEVERITY_ERROR,
                     "%s %.*s/%.*s is larger than %u MiB: split it", o->meta.kind->name,
                     STR_ARG(o->meta.ns), STR_ARG(o->meta.name), LIMIT_OBJECT_BYTES >> 20);
    buf_done(&text);
    arena_done(&scratch);
    return json;
}

static void encode_one(struct change *x, size_t i)
{
    struct change_result *out = x->result;
    struct revision_change *c = &out->changes[i];
    struct object *o = x->objects.items[i];
    const struct revision_object *stored;

    *c = (struct revision_change){.kind = str_from(o->meta.kind->name),
                                  .ns = o->meta.ns,
                                  .name = o->meta.name,
                                  .file = o->meta.file,
                                  .line = o->meta.line,
                                  .deleted = change_deletes(x, i)};
    stored = revision_get(x->to->server->revisions, c->kind, c->ns, c->name);
    if (stored && x->keeps_former)
        out->former[i] = arena_str(x->arena, stored->object);
    if (c->deleted)
        return;
    c->object = encode_text(x, o);
    c->source = x->restored ? x->restored[i].source : source_of(x, i);
    c->created_ms = x->restored ? x->restored[i].created_ms : 0;
    if (c->object.n && !(stored && str_eq(stored->object, c->object)))
        check_stored(x, c);
}

static enum change_outcome encode(struct change *x)
{
    struct change_result *out = x->result;

    if (x->next == 0) {
        out->count = x->objects.count;
        out->changes = ARENA_ARRAY(x->arena, out->count + 1, struct revision_change);
        out->results = ARENA_ARRAY(x->arena, out->count + 1, enum revision_result);
        out->former = ARENA_ARRAY(x->arena, out->count + 1, struct str);
    }
    for (size_t end = step_end(x, out->count); x->next < end; x->next++)
        encode_one(x, x->next);
    if (x->next < out->count)
        return CHANGE_GOING;
    return x->findings.errors ? CHANGE_INVALID : next_stage(x);
}

/* ---- outdated copies ----
 *
 * A document that was fetched from this server names the revision that wrote it (resourceVersion).
 * Applying it after another change would silently undo that change. */

struct str change_name_revision(const struct change *x, int64_t revision)
{
    const struct server_state *s = x->to->server;
    struct arena *a = x->arena;
    struct revision_entry e;
    struct err ignored;
    struct buf at;
    struct str out;

    if (revision_find(s->revisions, revision, a, &e, &ignored)) /* no longer kept */
        return arena_printf(a, "revision %lld", (long long)revision);
    buf_init(&at, 64);
    time_format(&at, e.at_ms, false);
    out = arena_printf(a, "revision %lld (%.*s at %.*s%s%.*s)", (long long)revision, STR_ARG(e.who),
                       STR_ARG(buf_str(&at)), e.message.n ? ": " : "", STR_ARG(e.message));
    buf_done(&at);
    return out;
}

/* The document's resourceVersion if it is older than the stored one, else 0. A number that this
 * server has not reached comes from elsewhere, such as an export from Kubernetes. */
static int64_t old_revision(const struct server_state *s, const struct object *o,
                            const struct revision_object *stored)
{
    struct str text = o->node ? node_text(o->node, "metadata.resourceVersion") : STR_NONE;
    int64_t revision;

    if (!stored || !str_int(text, 1, revision_current(s->revisions), &revision))
        return 0;
    return revision < stored->revision ? revision : 0;
}

static void find_outdated(const struct server_state *s, const struct change *x,
                          const struct revision_change *changes, struct findings *f)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const struct revision_object *stored =
            revision_get(s->revisions, changes[i].kind, changes[i].ns, changes[i].name);
        int64_t revision = old_revision(s, o, stored);

        if (!revision || changes[i].deleted || str_eq(stored->object, changes[i].object))
            continue;
        object_report(
            f, &o->meta, node_path(o->node, "metadata.resourceVersion"), FIND_CONFLICT,
            SEVERITY_ERROR,
            "%s %.*s/%.*s was changed meanwhile: it is of %.*s, this copy of %.*s; get it "
            "again and change that, or leave resourceVersion out to replace it",
            o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name),
            STR_ARG(change_name_revision(x, stored->revision)),
            STR_ARG(change_name_revision(x, revision)));
    }
}

static bool is_editors(const struct change *x, const struct revision_object *o)
{
    return namespace_list_has(x->namespaces, namespace_of_document(o->kind, o->ns, o->name));
}

/* An editor's expectation is about its own namespaces. A revision that is not stored counts as
 * different. */
static bool is_as_expected(const struct change *x)
{
    struct revisions *r = x->to->server->revisions;
    struct revision_comparison c;
    bool is_done = false;
    struct err ignored;

    if (x->expect < 0 || x->expect == revision_current(r))
        return true;
    if (x->namespaces.n == 0 ||
        revision_compare_begin(r, x->expect, revision_current(r), x->arena, &c, &ignored))
        return false;
    while (!is_done) {
        if (revision_compare_step(r, &c, &is_done, &ignored))
            return false;
    }
    for (size_t i = 0; i < c.count; i++) {
        if (is_editors(x, &c.pairs[i].before))
            return false;
    }
    return true;
}

static int check_expected(struct change *x)
{
    const struct revisions *r = x->to->server->revisions;
    const struct revision_change *c = x->result->changes;
    const struct revision_object *o;

    if (!is_as_expected(x))
        return err_set(&x->result->err, ERR_CONFLICT,
                       "the configuration is at revision %lld, not at %lld as expected: look at "
                       "what changed, then retry",
                       (long long)revision_current(r), (long long)x->expect);
    if (x->expect_document < 0)
        return 0;
    o = revision_get(r, c->kind, c->ns, c->name);
    return x->expect_document == (o ? o->revision : 0)
               ? 0
               : err_set(&x->result->err, ERR_CONFLICT, "somebody changed it meanwhile");
}

static enum change_outcome judge(struct change *x)
{
    const struct server_state *s = x->to->server;
    struct change_result *out = x->result;

    find_outdated(s, x, out->changes, &out->conflicts);
    unconfirmed_check(x, revision_preview(s->revisions, out->changes, out->count, out->results));
    if (out->conflicts.errors)
        return CHANGE_OUTDATED;
    if (check_expected(x))
        return CHANGE_FAILED;
    if (stops_for_resets(x))
        return CHANGE_OUTDATED;
    out->refused = find_refused(x->to, x);
    (void)server_modules_change(x, SERVER_CHANGE_PREVIEW);
    return next_stage(x);
}

static enum change_outcome guard_access(struct change *x)
{
    const enum change_outcome outcome = reopening_step(x);

    return outcome == CHANGE_DONE ? next_stage(x) : outcome;
}

static enum change_outcome examine(struct change *x)
{
    if (x->examine && !x->examine(x))
        return CHANGE_GOING;
    if (x->findings.errors)
        return CHANGE_INVALID;
    return x->dry_run ? CHANGE_DONE : next_stage(x);
}

/* ---- committing ---- */

static enum change_outcome keep_shares(struct change *x)
{
    const struct confinement limits = confinement_of(x);

    return confine_keep_shares(&limits, &x->objects, x->deletion_count, x->arena, &x->ended_shares,
                               &x->result->err)
               ? CHANGE_FAILED
               : next_stage(x);
}

/* Other servers publish a revision as soon as they see it, so its addresses and first
 * certificates are stored before it. */
static enum change_outcome reserve(struct change *x)
{
    const struct server_state *s = x->to->server;
    size_t count = x->objects.count - x->deletion_count, end = step_end(x, count);

    if (count == 0)
        return next_stage(x);
    if (x->next == 0 && server_modules_change(x, SERVER_CHANGE_PREPARE))
        return CHANGE_FAILED;
    if (count <= FEW_OBJECTS)
        store_defer_begin(s->store);
    publish_reserve(s->publish, x->objects.items + x->next, end - x->next);
    store_defer_end(s->store);
    x->next = end;
    return end < count ? CHANGE_GOING : next_stage(x);
}

static struct str describe_rollback(const struct change *x)
{
    return arena_printf(x->arena, "%s%s%.*s%s%s revision %lld%s%.*s%s%s%.*s",
                        x->restored_kind ? x->restored_kind->name : "", x->restored_kind ? "/" : "",
                        STR_ARG(x->restored_name), x->restored_kind ? " " : "",
                        x->reverts ? "reverts" : "back to", (long long)x->restore + x->reverts,
                        x->restored_namespaces.n ? " in " : "", STR_ARG(x->restored_namespaces),
                        x->result->opens_access ? ", opening access" : "", x->message.n ? ": " : "",
                        STR_ARG(x->message));
}

static struct commit *begin_commit(struct change *x)
{
    const struct server_state *s = x->to->server;
    const struct revision_terms terms = {
        .expect_revision = x->result->revision, /* against which the change was checked */
        .audit = &x->audit,
        .undo_ms = x->confirm_ms ? loop_wall_ms(s->loop) + x->confirm_ms : 0,
        .keeps_wait = !unconfirmed_is_ended_by(x),
        .is_unbounded = x->restore >= 0,
        .resume = x->to->resume,
        .arg = x->to->arg};

    x->audit.action = x->is_undo        ? STR("undo")
                      : x->restore >= 0 ? STR("rollback")
                      : x->deleting     ? STR("delete")
                                        : STR("apply");
    x->audit.message = x->restore >= 0 ? describe_rollback(x) : x->message;
    return revision_begin(s->revisions, x->result->changes, x->result->count, &terms,
                          &x->result->err);
}

/* The revision exists if etcd has its last transaction, although this server cannot read it yet.
 * The time of a confirmation could not be told. */
static enum change_outcome end_failed_commit(struct change *x)
{
    if (!x->commit || x->confirm_ms || x->is_undo || x->result->err.cause != CAUSE_NOT_COPIED)
        return CHANGE_FAILED;
    x->result->revision++;
    x->result->is_not_copied = true;
    x->to->server->stats.applies++;
    return CHANGE_DONE;
}

/* If later revisions leave nothing to undo, there is no commit that could end the wait. */
static int end_wait(struct change *x)
{
    if (!x->reverts || x->confirm_ms || !unconfirmed_is_ended_by(x))
        return 0;
    x->audit.revision_before = x->audit.revision = x->result->revision;
    return revision_confirm(x->to->server->revisions, &x->audit, &x->result->err);
}

static enum change_outcome commit(struct change *x)
{
    bool is_done;

    if (!x->commit)
        x->commit = begin_commit(x);
    if (!x->commit || revision_step(x->commit, &is_done, &x->result->err))
        return end_failed_commit(x);
    x->was_queued |= change_is_waiting(x);
    if (!is_done)
        return CHANGE_GOING;
    /* The head may have moved on since etcd took a queued revision. */
    x->is_committed =
        x->was_queued || x->result->revision != revision_current(x->to->server->revisions);
    x->result->revision += x->is_committed;
    if (!x->is_committed && end_wait(x))
        return CHANGE_FAILED;
    confine_end_shares(x->to->server, x->ended_shares);
    x->to->server->stats.applies++;
    return CHANGE_DONE;
}

/* ---- the stages ---- */

static enum change_outcome (*const stages[])(struct change *x) = {
    compare,      restore, complete,    check,   encode, judge,
    guard_access, examine, keep_shares, reserve, commit,
};

void change_begin(struct change *x, const struct change_target *to, const struct ledger_audit *who,
                  struct change_result *out)
{
    x->to = to;
    x->audit = *who;
    x->result = out;
    *out = (struct change_result){.revision = revision_current(to->server->revisions)};
    findings_init(&out->conflicts, x->arena);
    documents_drop_prepared(publish_documents(to->server->publish));
}

enum change_outcome change_step(struct change *x)
{
    enum change_outcome outcome;
    size_t stage;

    /* Another server has committed, or a commit of unknown outcome has arrived. */
    if (!x->was_queued && x->result->revision != revision_current(x->to->server->revisions)) {
        (void)err_set(&x->result->err, ERR_IO,
                      "the configuration changed while this change was being checked; nothing was "
                      "changed: try again");
        return CHANGE_FAILED;
    }
    do {
        stage = x->stage;
        outcome = stages[stage](x);
    } while (outcome == CHANGE_GOING && x->objects.count <= STEP_OBJECTS &&
             (x->stage > stage || x->commit) && !change_is_waiting(x));
    if (outcome == CHANGE_INVALID)
        x->to->server->stats.applies_refused++;
    return outcome;
}

bool change_is_waiting(const struct change *x)
{
    return revision_is_queued(x->commit);
}

void change_end(struct change *x)
{
    reopening_end(x);
    revision_end(x->commit);
    x->commit = NULL;
    if (!x->is_committed)
        documents_drop_prepared(publish_documents(x->to->server->publish));
}
