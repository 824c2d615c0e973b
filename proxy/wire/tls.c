/* One session over memory: its handshake and its bytes. tls_parts.h tells the other files.
 *
 * A context is not written after it is made. So a handshake may run on a helper; only the session
 * cache needs a lock.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/schema/cert_parts.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "proxy/wire/revoked.h"
#include "proxy/wire/tls_parts.h"

#define EXPECT_MAX 65536u /* bytes of expected names */
#define RECORD_ALERT     21
#define RECORD_HANDSHAKE 22

/* --- sessions --- */

size_t tls_take_input(struct tls *t, void *out, size_t max)
{
    size_t n = MIN(max, t->in.n);

    if (n == 0)
        return 0;
    memcpy(out, t->in.p, n);
    t->in.p += n;
    t->in.n -= n;
    return n;
}

static bool is_server_name(struct str name)
{
    return name.n < TLS_SNI_MAX && !str_has(name, 0);
}

bool tls_note_sni(struct tls *t, struct str name)
{
    if (!is_server_name(name))
        return false;
    mem_free(t->sni); /* of the first ClientHello, after a retry */
    t->sni = str_dup(name);
    return true;
}

struct tls *tls_new(struct tls_context *c, struct str sni, struct str session_key, struct err *err)
{
    char *name;
    struct tls *t;

    if (!is_server_name(sni)) {
        err_set(err, ERR_INVALID, "a server name has at most %d characters", TLS_SNI_MAX - 1);
        return NULL;
    }
    name = sni.n > 0 && !c->is_server ? str_dup(sni) : NULL;
    t = tls_library_new(c, name, err);
    if (t && c->peer == TLS_PEER_WEB)
        t->sni = name;
    else
        mem_free(name);
    if (!t)
        return NULL;
    t->context = tls_context_ref(c);
    t->session_key = str_dup(c->peer == TLS_PEER_PINNED ? STR_NONE : session_key);
    return t;
}

void tls_destroy(struct tls *t)
{
    struct tls_context *c;

    if (!t)
        return;
    c = t->context;
    tls_context_unref(t->verifier);
    tls_proof_unref(t->proof);
    mem_free(t->expect);
    mem_free(t->pins);
    mem_free(t->session_key);
    mem_free(t->peer_uri);
    mem_free(t->sni);
    mem_free(t->failure);
    str_free(t->told);
    str_free(t->shown);
    tls_library_free(t);
    tls_context_unref(c);
}

void tls_expect(struct tls *t, struct str uris)
{
    mem_free(t->expect);
    /* A list that does not fit must not become a shorter, or empty, one: expect nobody. */
    t->expect = str_dup(uris.n <= EXPECT_MAX ? uris : STR("-"));
}

void tls_expect_pins(struct tls *t, struct str pins)
{
    mem_free(t->pins);
    t->pins = NULL;
    if (pins.n > 0)
        t->pins = str_dup(pins.n <= EXPECT_MAX ? pins : STR("-"));
}

void tls_tell(struct tls *t, unsigned parts)
{
    t->tells = true;
    t->told_parts = parts;
}

void tls_show(struct tls *t)
{
    t->shows = true;
}

void tls_set_sink(struct tls *t, tls_sink_fn *sink, void *arg)
{
    t->sink = sink;
    t->sink_arg = arg;
}

void tls_transport_eof(struct tls *t)
{
    t->transport_eof = true;
}

/* --- failures --- */

/* The step that a call of the library ends with. */
static enum tls_step conclude(struct tls *t, enum tls_step step)
{
    if (step == TLS_AGAIN && t->transport_eof && t->in.n == 0) {
        tls_fail_fault(t, TLS_FAULT_CUT);
        step = TLS_FAILED;
    }
    if (step == TLS_FAILED && !t->established)
        tls_note_failed_handshake(t);
    t->failed = step == TLS_FAILED;
    return step;
}

/* --- handshake --- */

static struct str tell_peer(const struct tls *t, const struct cert_chain *x, const struct cert_info *info, unsigned parts)
{
    struct str own = creds_uri(t->context->creds);
    struct str told;
    struct buf text;

    buf_init(&text, CERT_URI_MAX + 2 * CERT_FORWARD_MAX);
    if (own.n > 0)
        buf_printf(&text, "By=%.*s;", STR_ARG(own));
    cert_forward(x, info->fingerprint, parts, &text);
    told = str_copy(buf_str(&text));
    buf_done(&text);
    return told;
}

static void note_peer(struct tls *t, const struct cert_chain *x, const struct cert_info *info)
{
    struct buf hex;

    if (t->tells)
        t->told = tell_peer(t, x, info, t->told_parts);
    if (t->shows)
        t->shown = tell_peer(t, x, info, CERT_PARTS | CERT_PART_PEM | CERT_PART_CHAIN);

    buf_init(&hex, 2 * TLS_FINGERPRINT_MAX);
    hex_encode(&hex, info->fingerprint, sizeof(info->fingerprint));
    memcpy(t->peer_fingerprint, buf_str(&hex).p, 2 * sizeof(info->fingerprint));
    buf_done(&hex);
    t->peer_not_before_ms = info->not_before_ms;
    t->peer_not_after_ms = info->not_after_ms;
    memcpy(t->peer_pin, info->pin, sizeof(t->peer_pin));
    t->holder = info->holder;
    if (info->uri_count == 1)
        t->peer_uri = str_dup(str_from(info->uri));
}

/* Who is it? Resumed or not. */
static int judge_peer(struct tls *t, const struct cert_chain *x, struct err *err)
{
    enum tls_peer peer = t->context->peer;
    struct cert_info info;

    if (!x) { /* a ticket may have brought one before the full handshake */
        tls_proof_unref(t->proof);
        t->proof = NULL;
    }
    if (peer == TLS_PEER_NONE || (!x && tls_may_be_absent(peer)))
        return 0;
    if (!x)
        return err_set(err, ERR_DENIED, "the peer showed no certificate");
    if (!t->verified && !t->resumed)
        return err_set(err, ERR_DENIED, "the peer's certificate was not verified");
    if (tls_judge_leaf(t, x, &info, err) != 0)
        return -1;
    note_peer(t, x, &info);
    tls_keep_proof(t, x, &info);
    return 0;
}

static enum tls_step finish(struct tls *t)
{
    struct cert_chain *x = tls_library_peer(t);
    struct err err;
    int rc = t->suite ? judge_peer(t, x, &err) : err_set(&err, ERR_DENIED, "the cipher suite is not one of ours");

    cert_free(x);
    if (rc != 0) {
        tls_fail_text(t, err.text);
        tls_library_deny(t);
        tls_forget_session(t);
        return TLS_FAILED;
    }
    t->established = true;
    t->has_key_limit = !tls_suite_is_chacha(t->suite);
    tls_keep_session(t);
    tls_library_trim(t);
    return TLS_OK;
}

/* Can the peer's first byte begin TLS? */
static bool hear(struct tls *t, const struct tls_input *in)
{
    const uint8_t type = in->p[0];
    bool is_tls = type == RECORD_HANDSHAKE || type == RECORD_ALERT;

    t->has_heard = true;
    t->was_greeted = !t->context->is_server && !is_tls;
    t->is_name_refused = tls_refuses_name((struct str){(const char *)in->p, in->n});
    return is_tls;
}

enum tls_step tls_handshake(struct tls *t, struct tls_input *in)
{
    enum tls_step step;

    if (t->failed)
        return TLS_FAILED;
    if (t->established && !tls_write_needs_input(t))
        return TLS_OK;
    if (!t->started) {
        t->started = true;
        if (t->context->peer == TLS_PEER_WEB && !t->sni && !tls_has_expected_names(t)) {
            tls_fail_text(t, "there is no name to compare the server's certificate with");
            return conclude(t, TLS_FAILED);
        }
        tls_offer_session(t); /* here, because what is expected is known by now */
    }
    if (!t->has_heard && in->n > 0 && !hear(t, in)) {
        tls_fail_fault(t, TLS_FAULT_NO_TLS);
        return conclude(t, TLS_FAILED);
    }
    t->in = *in;
    step = tls_library_handshake(t);
    step = conclude(t, step == TLS_OK && !t->established ? finish(t) : step);
    *in = t->in;
    t->in = (struct tls_input){NULL, 0};
    return step;
}

/* --- bytes --- */

enum tls_step tls_read(struct tls *t, struct tls_input *in, void *out, size_t max, size_t *n)
{
    enum tls_step step = TLS_AGAIN;

    *n = 0;
    if (t->failed || !t->established || max == 0)
        return TLS_FAILED;
    if (t->peer_closed)
        return TLS_EOF;
    t->in = *in;
    if (in->n > 0 || tls_library_has_plain(t))
        step = tls_take_record(t, out, max, n);
    step = conclude(t, step);
    *in = t->in;
    t->in = (struct tls_input){NULL, 0};
    t->peer_closed = step == TLS_EOF;
    t->has_read = t->has_read || step == TLS_OK;
    return step;
}

bool tls_write_needs_input(const struct tls *t)
{
    return t->established && !t->failed && tls_library_write_needs_input(t);
}

enum tls_step tls_write(struct tls *t, const void *plain, size_t n)
{
    const unsigned char *at = plain;
    size_t record;

    if (t->failed || !t->established || t->closed)
        return TLS_FAILED;
    for (; n > 0; at += record, n -= record) {
        record = MIN(n, tls_library_record_bytes(t));
        if (tls_write_record(t, at, record) != TLS_OK)
            return conclude(t, TLS_FAILED);
    }
    return TLS_OK;
}

size_t tls_record_bytes(const struct tls *t)
{
    return tls_library_record_bytes(t);
}

void tls_close(struct tls *t)
{
    if (t->failed || !t->established || t->closed)
        return;
    t->closed = true;
    tls_library_close(t);
}

/* --- facts --- */

bool tls_is_established(const struct tls *t)
{
    return t->established;
}

bool tls_awaits_finished(const struct tls *t)
{
    return tls_library_awaits_finished(t);
}

bool tls_offered_too_little(const struct tls *t)
{
    return t->is_version_refused && (t->offers_only_12 || t->context->algorithms.max_version == 12);
}

bool tls_requires_certificate(const struct tls *t)
{
    return t->context->peer == TLS_PEER_REQUIRED;
}

bool tls_was_greeted(const struct tls *t)
{
    return t->was_greeted;
}

bool tls_refuses_name(struct str first_bytes)
{
    return str_starts(first_bytes, STR(TLS_UNRECOGNIZED_NAME));
}

bool tls_is_name_refused(const struct tls *t)
{
    return t->is_name_refused;
}

uint8_t tls_refusal(const struct tls *t)
{
    return t->refusal;
}

bool tls_read_pending(const struct tls *t)
{
    return t->established &&
           (t->failed || t->peer_closed || tls_library_has_plain(t));
}

struct str tls_peer_uri(const struct tls *t)
{
    return str_from(t->peer_uri);
}

struct str tls_peer_fingerprint(const struct tls *t)
{
    return str_from(t->peer_fingerprint);
}

struct str tls_take_peer(struct tls *t)
{
    struct str told = t->told;

    t->told = STR_NONE;
    return told;
}

struct str tls_take_shown(struct tls *t)
{
    struct str shown = t->shown;

    t->shown = STR_NONE;
    return shown;
}

int64_t tls_peer_not_before_ms(const struct tls *t)
{
    return t->peer_not_before_ms;
}

int64_t tls_peer_not_after_ms(const struct tls *t)
{
    return t->peer_not_after_ms;
}

bool tls_peer_is_revoked(struct tls *t)
{
    if (!t->established ||
        !revoked_covers(t->context->revoked, t->peer_pin, &t->holder, tls_peer_uri(t)))
        return false;
    tls_fail_text(t, TLS_REVOKED);
    return true;
}

struct str tls_alpn(const struct tls *t)
{
    return str_from(t->alpn);
}

struct str tls_sni(const struct tls *t)
{
    return str_from(t->sni ? t->sni : "");
}

struct tls_context *tls_context_of(const struct tls *t)
{
    return t->context;
}

bool tls_is_resumed(const struct tls *t)
{
    return t->resumed;
}

const char *tls_version(const struct tls *t)
{
    return t->version == 13 ? "TLSv1.3" : "TLSv1.2";
}

const char *tls_cipher(const struct tls *t)
{
    return t->suite ? t->suite->log_name : "";
}

size_t tls_group(const struct tls *t)
{
    return tls_group_index(t->group);
}
