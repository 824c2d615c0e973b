/* Lists of revoked certificates that we write are ones that we, and others, take. */
#include "pki/crl_write.h"

#include "pki/crl.h"
#include "test/unit/fixtures/tls_world.h"

struct listed {
    struct pki_world w;
    struct creds *client, *server;
    struct buf list, issuer;
};

/* A server that trusts the issuer and takes its list; a client whose certificate is `serials[0]` if
 * that is NULL. */
static void init_at(struct listed *l, bool is_revoked, size_t others, int64_t ahead_ms)
{
    struct crl_entry *entries = mem_array(others + 1, sizeof(*entries));
    char serials[64][33];
    struct ca_view v;
    struct err err = {0};

    pki_world_init(&l->w, "cluster.local");
    ca_view(l->w.ca, &v);
    l->client = pki_world_creds(&l->w, WEB_URI, l->w.now_ms);
    for (size_t i = 0; i < others; i++) {
        (void)snprintf(serials[i], sizeof(serials[i]), "%02zx%030zx", i * 7 % 256, i);
        entries[i] = (struct crl_entry){str_from(serials[i]), l->w.now_ms};
    }
    entries[others] = (struct crl_entry){creds_serial(l->client), l->w.now_ms};
    buf_init(&l->list, CRL_TEXT_MAX);
    if (crl_write(&(struct crl_draft){v.current->chain, v.current->key, entries,
                                      others + is_revoked, 1767225600000, l->w.now_ms + ahead_ms,
                                      l->w.now_ms + 3600000},
                  &l->list, &err))
        print_error("%s\n", err.text);
    CHECK(l->list.n > 0);
    buf_init(&l->issuer, 1 << 16);
    buf_adds(&l->issuer, v.current->chain_pem);
    mem_free(entries);
}

static void init(struct listed *l, bool is_revoked, size_t others)
{
    init_at(l, is_revoked, others, -1000);
}

static void done(struct listed *l)
{
    creds_unref(l->client);
    buf_done(&l->list);
    buf_done(&l->issuer);
    pki_world_done(&l->w);
}

static bool is_let_in(struct listed *l, const char *says)
{
    const struct tls_options in = {.peer = TLS_PEER_CLIENT}, out = {.peer = TLS_PEER_REQUIRED};
    char pem[KEY_PEM_MAX];
    struct key *key = key_new();
    struct tls_context *client, *server;
    struct creds *creds;
    struct buf chain;
    struct err err = {0};
    struct pair p;
    bool good;

    buf_init(&chain, 1 << 16);
    pki_world_chain(&l->w, key, DB_URI, l->w.now_ms, &chain, NULL);
    creds = creds_make(
        &(struct creds_texts){.shown = {{buf_str(&chain), (struct str){pem, key_pem(key, pem)}}},
                              .roots = buf_str(&l->issuer),
                              .crl = buf_str(&l->list)},
        &err);
    if (!creds)
        print_error("%s\n", err.text);
    client = tls_client_context(l->client, &out, &err);
    server = tls_server_context(creds, NULL, &in, &err);
    CHECK(client && server);
    pair_init(&p, client, server, "", "");
    good = pair_shake(&p);
    if (says) {
        print_message("%.*s\n", STR_ARG(tls_failure(p.server)));
        CHECK(strstr(tls_failure(p.server).p, says));
    }
    pair_done(&p);
    tls_context_unref(client);
    tls_context_unref(server);
    creds_unref(creds);
    key_free(key);
    buf_done(&chain);
    return good;
}

TEST(a_listed_certificate_is_refused)
{
    struct listed l;

    init(&l, true, 64);
    CHECK(!is_let_in(&l, "revoked"));
    done(&l);
}

TEST(an_unlisted_certificate_is_accepted_even_if_the_list_is_empty)
{
    for (size_t others = 0; others <= 64; others += 32) {
        struct listed l;

        init(&l, false, others);
        CHECK(is_let_in(&l, NULL));
        done(&l);
    }
}

TEST(the_clock_of_an_authority_may_be_a_little_ahead)
{
    for (int i = 0; i < 4; i++) {
        bool is_revoked = i & 1, is_far = i & 2;
        struct listed l;

        init_at(&l, is_revoked, 0, CRL_EARLY_MS + (is_far ? 200000 : -200000));
        CHECK_INT(is_let_in(&l, NULL), !is_revoked && !is_far);
        done(&l);
    }
}

static bool has_flaw(const struct listed *l, struct str roots, int64_t ahead_ms, bool wants_all,
                     const char *flaw)
{
    struct err err = {0};
    struct creds *c =
        creds_make(&(struct creds_texts){.roots = roots, .crl = buf_str(&l->list)}, &err);
    bool has = crl_review(creds_crl(c), creds_roots(c), l->w.now_ms + ahead_ms, wants_all, &err) &&
               strstr(err.text, flaw);

    creds_unref(c);
    return has;
}

TEST(lists_that_would_refuse_every_peer_are_found)
{
    struct listed l;
    struct str root;

    init(&l, false, 0);
    root = creds_roots_pem(l.client);
    CHECK(!has_flaw(&l, buf_str(&l.issuer), 0, true, ""));
    CHECK(has_flaw(&l, buf_str(&l.issuer), 7200000, false, "has expired"));
    CHECK(has_flaw(&l, buf_str(&l.issuer), -7200000, false, "is not valid yet"));
    CHECK(has_flaw(&l, root, 0, false, "is missing"));
    buf_add(&l.issuer, root); /* the issuer is trusted itself, so its root needs no list */
    CHECK(!has_flaw(&l, buf_str(&l.issuer), 0, true, ""));
    done(&l);
}

TEST(a_serial_that_is_no_number_is_an_error)
{
    const struct crl_entry bad[] = {
        {STR("xyz"), 0}, {STR(""), 0}, {STR("00112233445566778899aabbccddeeff0011223344"), 0}};
    struct pki_world w;
    struct ca_view v;

    pki_world_init(&w, "cluster.local");
    ca_view(w.ca, &v);
    for (size_t i = 0; i < COUNT(bad); i++) {
        struct buf b;
        struct err err;

        buf_init(&b, 1 << 16);
        CHECK(crl_write(&(struct crl_draft){v.current->chain, v.current->key, &bad[i], 1, 1,
                                            w.now_ms, w.now_ms + 1},
                        &b, &err) != 0);
        CHECK_INT(b.n, 0);
        buf_done(&b);
    }
    pki_world_done(&w);
}
