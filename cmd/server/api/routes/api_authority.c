/* /v1/authority: the mesh's certificate authority, and the exchange of its certificates.
 *
 * These requests are not forwarded: the server that is asked makes the new record, because it may
 * have root.key, and hands it to the writer. The response has the state of all servers. */
#include <string.h>

#include "cmd/server/api/routes/routes.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/certs/rotation.h"
#include "cmd/server/upkeep/expiries.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "pki/key_lock.h"
#include "pki/portable.h"
#include "store/records/ledger.h"

static void write_certificate(struct json_writer *w, const char *name, const struct cert_info *c)
{
    json_object(w, name);
    json_cstr(w, "subject", c->subject);
    json_cstr(w, "serial", c->serial);
    json_hex(w, "fingerprint", c->fingerprint, sizeof(c->fingerprint));
    json_time(w, "notBefore", c->not_before_ms);
    json_time(w, "notAfter", c->not_after_ms);
    json_end(w);
}

static void write_list(struct json_writer *w, const char *name, struct str pem)
{
    struct err ignored; /* a certificate that cannot be read is left out */
    struct cert_chain *all = cert_parse(pem, &ignored);
    struct cert_info info;

    json_array(w, name);
    for (size_t i = 0; all && i < cert_count(all); i++) {
        if (cert_describe(all, i, &info, &ignored) == 0)
            write_certificate(w, NULL, &info);
    }
    json_end(w);
    cert_free(all);
}

static const char *key_place(const struct ca_view *v)
{
    if (v->shares_root_key)
        return "shared";
    return v->offline_ms ? "offline" : "file";
}

static void reply_state(struct api_call *c, const struct rotation_survey *survey)
{
    const struct ca *ca = c->server->ca;
    struct json_writer *w = api_begin(c);
    const struct expiry_loss loss = expiries_of_rotation(c->server, &c->arena);
    struct problems p = {0};
    struct ca_view v;

    ca_view(ca, &v);
    json_cstr(w, "stage", ca_stage_name(v.stage));
    json_bool(w, "byHand", v.by_hand);
    json_bool(w, "newRoot", v.new_root);
    json_bool(w, "rootKey", v.has_root_key);
    json_cstr(w, "rootKeyPlace", key_place(&v));
    json_bool(w, "newRootKey", v.next && !hash_eq(v.next->root.pin, v.current->root.pin));
    json_bool(w, "renewsRoot",
              v.shares_root_key && v.is_own_root && rotation_partner(c->server).n == 0);
    json_bool(w, "encrypted", c->server->has_ca_passphrase);
    if (v.since_ms)
        json_time(w, "since", v.since_ms);
    write_certificate(w, "issuer", &v.current->issuer);
    write_certificate(w, "root", &v.current->root);
    if (v.next) {
        write_certificate(w, "nextIssuer", &v.next->issuer);
        write_certificate(w, "nextRoot", &v.next->root);
    }
    write_list(w, "trusted", ca_roots_pem(ca));
    if (v.former_pem)
        write_list(w, "former", str_from(v.former_pem));
    rotation_survey_write(survey, w);
    expiries_authority_problems(c->server, &p);
    key_holders_note(c->server, &p);
    json_strs(w, "problems", p.problems.items, p.problems.count);
    json_strs(w, "notes", p.notes.items, p.notes.count);
    json_strs(w, "warnings", loss.sentences, loss.count);
    problems_done(&p);
    api_end(c, 200);
}

/* ---- requests that wait for other servers ---- */

struct pending {
    struct api_call c;
    struct peer_call *call;
    struct ledger_audit audit;
    const char *member; /* the response instead of the state: this member with `text` */
    struct str text;
    struct str passphrase; /* of a key in `text`, which waits for a survey */
    bool removes_key_file;
    struct err missing; /* what ca_begin lacked */
    uint64_t change;    /* of the authority when the request came */
};

static void pending_free(struct pending *p)
{
    peers_cancel(p->call);
    buf_done(&p->c.out);
    arena_done(&p->c.arena);
    mem_free(p);
}

static void on_gone(struct serve_request *r)
{
    pending_free(r->user);
}

/* `action` is for the audit log; NULL for a read. */
static struct pending *pending_new(const struct api_call *c, const char *action)
{
    struct pending *p = MEM_NEW(struct pending);
    struct ca_view v;

    p->c = (struct api_call){.api = c->api, .route = c->route, .server = c->server, .r = c->r};
    arena_init(&p->c.arena);
    if (action)
        role_audit(c->server, c->r, action, &p->c.arena, &p->audit);
    ca_view(c->server->ca, &v);
    p->change = v.change;
    c->r->user = p;
    c->r->on_gone = on_gone;
    return p;
}

static void fail(struct pending *p, const struct err *err)
{
    p->c.r->on_gone = NULL;
    reply_err(p->c.r, err);
    pending_free(p);
}

static void on_state(void *arg, const struct peer_answer *answers, size_t count)
{
    struct pending *p = arg;
    struct rotation_survey *survey = rotation_survey_new(p->c.api->rotation, answers, count);

    p->call = NULL;
    p->c.r->on_gone = NULL;
    reply_state(&p->c, survey);
    rotation_survey_free(survey);
    pending_free(p);
}

void api_get_authority(struct api_call *c)
{
    struct pending *p = pending_new(c, NULL);

    p->call = rotation_ask(c->api->rotation, on_state, p);
}

/* ---- changes ---- */

static void on_stored(void *arg, const struct peer_answer *answer)
{
    struct pending *p = arg;
    struct err err;

    p->call = NULL;
    if (answer->err) {
        fail(p, answer->err);
    } else if (p->removes_key_file && ca_remove_root_key_file(p->c.server->ca, &err)) {
        fail(p, &err);
    } else if (p->member) {
        p->c.r->on_gone = NULL;
        json_str(api_begin(&p->c), p->member, p->text);
        if (strcmp(p->member, "key") == 0)
            json_cstr(&p->c.writer, "stateDir", p->c.server->settings.state_dir);
        api_end(&p->c, 200);
        pending_free(p);
    } else {
        p->call = rotation_ask(p->c.api->rotation, on_state, p);
    }
}

/* Store the record, or respond with the error. The record is wiped. */
static void hand_in(struct pending *p, int rc, struct secret *record, const struct err *err)
{
    if (rc)
        fail(p, err);
    else
        p->call = authority_hand_in(p->c.server, secret_str(record), &p->audit, on_stored, p);
    secret_done(record);
}

static void on_root_key_sought(void *arg, const struct peer_answer *answers, size_t count)
{
    struct pending *p = arg;
    struct rotation_survey *survey = rotation_survey_new(p->c.api->rotation, answers, count);
    struct str holder = rotation_survey_root_key(survey);

    p->call = NULL;
    if (holder.n) {
        (void)err_set(&p->missing, ERR_MISSING,
                      "root.key is on the server %.*s: run this command there", STR_ARG(holder));
        (void)err_because(&p->missing, CAUSE_NO_ROOT_KEY);
    }
    rotation_survey_free(survey);
    fail(p, &p->missing);
}

/* Like hand_in(), but if the root's key is missing, the error names a server that has it. */
static void hand_in_or_seek(struct pending *p, int rc, struct secret *record, const struct err *err)
{
    struct ca_view v;

    ca_view(p->c.server->ca, &v);
    if (rc == 0 || err->cause != CAUSE_NO_ROOT_KEY || v.has_root_key) {
        hand_in(p, rc, record, err);
        return;
    }
    p->missing = *err;
    p->call = rotation_ask(p->c.api->rotation, on_root_key_sought, p);
    secret_done(record);
}

struct rotate_request {
    struct ca_source source;
    struct authority_texts given;
};

#define AT(member) .offset = offsetof(struct rotate_request, member)
const struct request_member api_rotate_body[] = {
    {"root", REQUEST_BOOL, AT(source.new_root)},
    {"keepKey", REQUEST_BOOL, AT(source.keeps_root_key)},
    {"rootKey", REQUEST_TEXT, AT(source.root_key)},
    {"byHand", REQUEST_BOOL, AT(source.by_hand)},
    {"withoutRootKey", REQUEST_BOOL, AT(source.without_cross)},
    {"certificate", REQUEST_TEXT, AT(given.certificate.text)},
    {"key", REQUEST_TEXT, AT(given.key.text)},
    {"chain", REQUEST_TEXT, AT(given.chain.text)},
    {"roots", REQUEST_TEXT, AT(given.roots.text)},
    {"passphrase", REQUEST_TEXT, AT(given.passphrase)},
    {0},
};
#undef AT

static bool suits_all_libraries(const struct authority_texts *given)
{
    struct err ignored;

    for (enum portable_library l = 0; l < PORTABLE_LIBRARIES; l++) {
        if (portable_check(given, l, &ignored))
            return false;
    }
    return true;
}

static void on_libraries(void *arg, const struct peer_answer *answers, size_t count);

/* An authority that only one TLS library can use waits for a survey of the libraries in use. */
static void rotate(struct pending *p, const struct rotation_survey *survey)
{
    struct api_call *c = &p->c;
    struct rotate_request r = {
        .source = {.trust_domain = str_from(c->server->settings.trust_domain),
                   .partner = rotation_partner(c->server)},
        .given = {.certificate = {.name = "ca-cert.pem"},
                  .key = {.name = "ca-key.pem"},
                  .chain = {.name = "cert-chain.pem"},
                  .roots = {.name = "root-cert.pem"}}};
    struct secret record;
    struct err err;
    int rc = 0;

    api_read_body(c, &r);
    if (!survey && r.given.certificate.text.n && !suits_all_libraries(&r.given)) {
        p->call = rotation_ask(c->api->rotation, on_libraries, p);
        return;
    }
    if (survey)
        rc = rotation_survey_check_libraries(survey, &r.given, &err);
    secret_init(&record, CA_RECORD_MAX);
    if (!r.given.certificate.text.n)
        r.source.root_key_passphrase = r.given.passphrase;
    if (r.given.certificate.text.n)
        r.source.given = &r.given;
    else if (rc == 0 && (r.given.key.text.n || r.given.chain.text.n || r.given.roots.text.n))
        rc = err_set(&err, ERR_INVALID, "certificate is missing");
    if (rc == 0)
        rc = ca_begin(c->server->ca, &r.source, loop_wall_ms(c->server->loop), &record.buf, &err);
    hand_in_or_seek(p, rc, &record, &err);
}

static void on_libraries(void *arg, const struct peer_answer *answers, size_t count)
{
    struct pending *p = arg;
    struct rotation_survey *survey = rotation_survey_new(p->c.api->rotation, answers, count);

    p->call = NULL;
    rotate(p, survey);
    rotation_survey_free(survey);
}

void api_rotate_authority(struct api_call *c)
{
    struct pending *p = pending_new(c, "authority.rotate");

    p->c.body = c->body;
    arena_join(&p->c.arena, &c->arena);
    rotate(p, NULL);
}

static void advance(struct pending *p)
{
    const struct server_state *s = p->c.server;
    struct secret record;
    struct err err;

    secret_init(&record, CA_RECORD_MAX);
    hand_in(p, ca_advance(s->ca, loop_wall_ms(s->loop), &record.buf, &err), &record, &err);
}

static void on_readiness(void *arg, const struct peer_answer *answers, size_t count)
{
    struct pending *p = arg;
    struct rotation_survey *survey = rotation_survey_new(p->c.api->rotation, answers, count);
    struct ca_view v;
    struct err err;
    int rc = rotation_survey_check(survey, &err);

    p->call = NULL;
    rotation_survey_free(survey);
    ca_view(p->c.server->ca, &v);
    if (v.change != p->change)
        rc = err_set(&err, ERR_CONFLICT, "the stage has just changed: see weft ca status");
    if (rc)
        fail(p, &err);
    else
        advance(p);
}

const struct request_member api_advance_body[] = {{"force", REQUEST_BOOL, .offset = 0}, {0}};

void api_advance_authority(struct api_call *c)
{
    struct pending *p = pending_new(c, "authority.next");
    bool force = false;

    api_read_body(c, &force);
    if (force)
        advance(p);
    else
        p->call = rotation_ask(c->api->rotation, on_readiness, p);
}

void api_retreat_authority(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct secret record;
    struct err err;
    int rc;

    secret_init(&record, CA_RECORD_MAX);
    rc = ca_retreat(s->ca, loop_wall_ms(s->loop), &record.buf, &err);
    hand_in(pending_new(c, "authority.back"), rc, &record, &err);
}

void api_request_authority(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct pending *p = pending_new(c, "authority.request");
    struct secret record;
    struct buf pem;
    struct err err;
    int rc;

    buf_init(&pem, LIMIT_API_BODY_BYTES);
    secret_init(&record, CA_RECORD_MAX);
    rc = ca_request(s->ca, str_from(s->settings.trust_domain), &pem, &record.buf, &err);
    p->member = "request";
    p->text = arena_str(&p->c.arena, buf_str(&pem));
    buf_done(&pem);
    hand_in(p, rc, &record, &err);
}

/* ---- the root's key ---- */

struct key_request {
    struct str key, passphrase;
};

const struct request_member api_online_body[] = {
    {"key", REQUEST_TEXT, .offset = offsetof(struct key_request, key)},
    {"passphrase", REQUEST_TEXT, .offset = offsetof(struct key_request, passphrase)},
    {0},
};

const struct request_member api_offline_body[] = {
    {"key", REQUEST_TEXT, offsetof(struct key_request, key), .is_required = true},
    {0},
};

void api_share_root_key(struct api_call *c)
{
    struct pending *p = pending_new(c, "authority.online");
    struct key_request r = {0};
    struct secret record;
    struct err err;
    int rc;

    api_read_body(c, &r);
    p->text = arena_str(&p->c.arena, r.key);
    p->passphrase = arena_str(&p->c.arena, r.passphrase);
    secret_init(&record, CA_RECORD_MAX);
    rc = ca_share_root_key(p->c.server->ca, p->text, p->passphrase, &record.buf, &err);
    hand_in_or_seek(p, rc, &record, &err);
}

static int check_local(const struct api_call *c, struct err *err)
{
    if (c->r->uid >= 0 && !c->r->origin)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "the root's key is not sent over the network: run this command on a server, "
                   "with --context local");
}

/* The record stays as it is. The key is sent once the audit row is stored. */
void api_export_root_key(struct api_call *c)
{
    struct pending *p = pending_new(c, "authority.export");
    struct secret pem, record;
    struct err err;
    int rc;

    secret_init(&pem, KEY_LOCK_PEM_MAX);
    secret_init(&record, CA_RECORD_MAX);
    rc = check_local(c, &err) || ca_export_root_key(c->server->ca, &pem, &err);
    buf_add(&record.buf, ca_record(c->server->ca));
    p->member = "key";
    p->text = arena_str(&p->c.arena, secret_str(&pem));
    secret_done(&pem);
    hand_in_or_seek(p, rc, &record, &err);
}

void api_unshare_root_key(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct pending *p = pending_new(c, "authority.offline");
    struct key_request r = {0};
    struct secret record;
    struct err err;
    int rc;

    secret_init(&record, CA_RECORD_MAX);
    api_read_body(c, &r);
    rc = ca_unshare_root_key(s->ca, r.key, loop_wall_ms(s->loop), &record.buf, &err);
    p->removes_key_file = true;
    hand_in(p, rc, &record, &err);
}
