/* Where the root's key is, and what is renewed with it. */
#include "mesh/base/mem.h"
#include "pki/ca_parts.h"
#include "pki/key_lock.h"
#include "test/unit/fixtures/pki_world.h"

#define TD      "cluster.local"
#define YEAR_MS (365 * CA_DAY_MS)

static const struct ca_source new_issuer = {.trust_domain = STR_INIT(TD)},
                              new_root = {.trust_domain = STR_INIT(TD), .new_root = true},
                              same_key = {.trust_domain = STR_INIT(TD),
                                          .new_root = true,
                                          .keeps_root_key = true};

static struct ca_view view(const struct pki_world *w)
{
    struct ca_view v;

    ca_view(w->ca, &v);
    return v;
}

static int share(struct pki_world *w, struct str pem, struct err *err)
{
    struct buf record;

    buf_init(&record, CA_RECORD_MAX);
    return pki_world_apply(w, ca_share_root_key(w->ca, pem, STR_NONE, &record, err), &record, err);
}

static int unshare(struct pki_world *w, struct str saved, struct err *err)
{
    struct buf record;

    buf_init(&record, CA_RECORD_MAX);
    return pki_world_apply(w, ca_unshare_root_key(w->ca, saved, w->now_ms, &record, err), &record,
                           err);
}

static void shared_world_init(struct pki_world *w)
{
    struct err err;

    pki_world_init(w, TD);
    CHECK_INT(share(w, STR_NONE, &err), 0);
}

static void rotate(struct pki_world *w, const struct ca_source *s)
{
    struct buf record;
    struct err err;

    CHECK_INT(pki_world_begin(w, s, w->now_ms, &err), 0);
    while (view(w).stage != CA_STEADY) {
        buf_init(&record, CA_RECORD_MAX);
        CHECK_INT(pki_world_apply(w, ca_advance(w->ca, w->now_ms, &record, &err), &record, &err),
                  0);
    }
}

static char *exported(const struct pki_world *w)
{
    struct secret pem;
    struct err err;
    char *text;

    secret_init(&pem, KEY_LOCK_PEM_MAX);
    CHECK_INT(ca_export_root_key(w->ca, &pem, &err), 0);
    text = str_dup(secret_str(&pem));
    secret_done(&pem);
    return text;
}

/* Is a certificate that is signed now valid under these roots? */
static bool signs_for(const struct pki_world *w, const char *roots_pem)
{
    struct key *k = key_new();
    struct cert_chain *chain, *roots;
    struct buf pem;
    struct err err;
    bool is_valid;

    buf_init(&pem, 1 << 16);
    pki_world_chain(w, k, WEB_URI, w->now_ms, &pem, NULL);
    chain = cert_parse(buf_str(&pem), &err);
    roots = cert_parse(str_from(roots_pem), &err);
    is_valid = cert_verify(chain, roots, w->now_ms, CERT_EITHER, NULL, &err) == 0;
    cert_free(chain);
    cert_free(roots);
    buf_done(&pem);
    key_free(k);
    return is_valid;
}

TEST(a_shared_key_is_in_the_record_alone_and_so_is_that_of_the_next_root)
{
    struct pki_world w;

    shared_world_init(&w);
    for (int i = 0; i < 2; i++) {
        CHECK(ca_record_shares_root_key(ca_record(w.ca)) && !ca_has_file(w.dir, CA_ROOT_KEY));
        rotate(&w, &new_issuer);
        rotate(&w, &new_root);
    }
    pki_world_done(&w);
}

TEST(a_key_in_a_file_is_not_shared_by_any_rotation)
{
    const struct ca_source *const sources[] = {&new_issuer, &same_key, &new_root};
    struct pki_world w;

    pki_world_init(&w, TD);
    for (size_t i = 0; i < COUNT(sources); i++) {
        rotate(&w, sources[i]);
        CHECK(!ca_record_shares_root_key(ca_record(w.ca)) && ca_has_file(w.dir, CA_ROOT_KEY));
    }
    CHECK_INT(ca_renewal_due(w.ca, false, w.now_ms + 9 * YEAR_MS), CA_END_LATER);
    pki_world_done(&w);
}

TEST(shared_keys_have_the_passphrase_of_the_issuer)
{
    const struct ca_source s = {
        .trust_domain = STR_INIT(TD), .shares_root_key = true, .passphrase = STR_INIT("horse")};
    struct buf record, plain;
    size_t changed = 0, at;
    struct err err;

    buf_init(&record, CA_RECORD_MAX);
    buf_init(&plain, CA_RECORD_MAX);
    CHECK_INT(ca_create("/nonexistent", &s, clock_wall_ms(), &record, &err), 0);
    CHECK(ca_record_shares_root_key(buf_str(&record)));
    CHECK(!str_find(buf_str(&record), STR("BEGIN EC PRIVATE"), &at) &&
          !str_find(buf_str(&record), STR("BEGIN PRIVATE"), &at));
    CHECK_INT(ca_protect_record(buf_str(&record), s.passphrase, STR_NONE, &plain, &changed, &err),
              0);
    CHECK_INT(changed, 2);
    buf_done(&record);
    buf_done(&plain);
}

TEST(only_the_key_itself_goes_offline_or_comes_back)
{
    struct pki_world w, other;
    struct ca_source with_key = new_issuer;
    char *key, *wrong;
    struct err err;

    shared_world_init(&w);
    pki_world_init(&other, TD);
    key = exported(&w);
    wrong = exported(&other);
    CHECK_INT(unshare(&w, str_from(wrong), &err), -1);
    CHECK_INT(unshare(&w, STR_NONE, &err), -1);
    CHECK_INT(unshare(&w, str_from(key), &err), 0);
    CHECK(!view(&w).has_root_key && view(&w).offline_ms);
    CHECK_INT(pki_world_begin(&w, &new_issuer, w.now_ms, &err), -1);
    with_key.root_key = str_from(key);
    rotate(&w, &with_key);
    CHECK(!view(&w).has_root_key);
    CHECK_INT(share(&w, str_from(wrong), &err), -1);
    CHECK_INT(share(&w, str_from(key), &err), 0);
    CHECK(view(&w).shares_root_key && !view(&w).offline_ms);
    mem_free(key);
    mem_free(wrong);
    pki_world_done(&other);
    pki_world_done(&w);
}

TEST(after_going_offline_the_key_of_a_new_root_is_not_shared)
{
    struct ca_source s = new_root;
    struct pki_world w;
    struct err err;
    char *key;

    shared_world_init(&w);
    key = exported(&w);
    CHECK_INT(unshare(&w, str_from(key), &err), 0);
    s.root_key = str_from(key);
    rotate(&w, &s);
    CHECK(!view(&w).shares_root_key && view(&w).has_root_key && !view(&w).offline_ms);
    mem_free(key);
    pki_world_done(&w);
}

TEST(the_key_does_not_move_during_a_rotation)
{
    struct pki_world w;
    struct err err;
    char *key;

    shared_world_init(&w);
    key = exported(&w);
    CHECK_INT(pki_world_begin(&w, &new_root, w.now_ms, &err), 0);
    CHECK_INT(unshare(&w, str_from(key), &err), -1);
    CHECK_INT(err.code, ERR_CONFLICT);
    mem_free(key);
    pki_world_done(&w);
}

TEST(a_file_with_another_key_is_not_removed)
{
    struct key *other = key_new();
    struct pki_world w;
    struct err err;

    shared_world_init(&w);
    CHECK_INT(ca_write_key(w.dir, CA_ROOT_KEY, other, STR_NONE, &err), 0);
    CHECK_INT(ca_write_folder(w.ca, &err), 0);
    CHECK(ca_has_file(w.dir, CA_ROOT_KEY));
    key_free(other);
    pki_world_done(&w);
}

/* Release 0.4.0 writes only the members that it knows. */
static void rewrite_as_of_0_4(struct pki_world *w)
{
    struct ca_state s = w->ca->state;
    struct buf record;
    struct err err;
    size_t at;

    s.texts[CA_SHARED_KEY] = s.texts[CA_NEXT_SHARED_KEY] = STR_NONE;
    buf_init(&record, CA_RECORD_MAX);
    CHECK_INT(ca_encode(&s, &record, &err), 0);
    CHECK(str_find(buf_str(&record), STR("sharesNewKeys"), &at));
    record.p[at] = 'x';
    CHECK_INT(pki_world_apply(w, 0, &record, &err), 0);
}

TEST(keys_that_an_older_server_drops_from_the_record_become_files)
{
    struct pki_world w;
    struct buf record;
    struct err err;

    shared_world_init(&w);
    CHECK_INT(pki_world_begin(&w, &new_root, w.now_ms, &err), 0);
    rewrite_as_of_0_4(&w);
    CHECK(ca_has_file(w.dir, CA_ROOT_KEY));
    for (int i = 0; i < 2; i++) {
        buf_init(&record, CA_RECORD_MAX);
        CHECK_INT(pki_world_apply(&w, ca_advance(w.ca, w.now_ms, &record, &err), &record, &err), 0);
    }
    rotate(&w, &new_issuer); /* with the key of the new root */
    pki_world_done(&w);
}

TEST(a_renewed_root_keeps_its_pin_and_what_it_signs_verifies_under_the_old_certificate)
{
    uint8_t pin[HASH_BYTES];
    struct pki_world w;
    int64_t old_end_ms;
    char *old;

    shared_world_init(&w);
    old = str_dup(ca_roots_pem(w.ca));
    old_end_ms = view(&w).current->root.not_after_ms;
    memcpy(pin, ca_pin(w.ca), sizeof(pin));
    w.now_ms += 7 * YEAR_MS;
    rotate(&w, &same_key);
    CHECK(hash_eq(pin, ca_pin(w.ca)) && view(&w).shares_root_key && signs_for(&w, old));
    CHECK_INT(view(&w).renewed_end_ms, old_end_ms);
    w.now_ms = old_end_ms + YEAR_MS;
    CHECK(!signs_for(&w, old) && signs_for(&w, ca_roots_pem(w.ca).p));
    mem_free(old);
    pki_world_done(&w);
}

TEST(a_renewal_keeps_the_former_root)
{
    uint8_t before[HASH_BYTES], after[HASH_BYTES];
    struct pki_world w;

    shared_world_init(&w);
    rotate(&w, &new_root);
    CHECK(ca_former_pin(w.ca, before));
    w.now_ms += CA_DAY_MS;
    rotate(&w, &same_key);
    CHECK(ca_is_cross_signed(w.ca) && ca_former_pin(w.ca, after) && hash_eq(before, after));
    pki_world_done(&w);
}

TEST(a_renewal_by_a_clock_that_was_years_ahead_does_no_harm)
{
    struct ca_source s = same_key;
    struct pki_world w;
    char *old;

    shared_world_init(&w);
    old = str_dup(ca_roots_pem(w.ca));
    s.is_automatic = true;
    w.now_ms += 30 * YEAR_MS;
    rotate(&w, &s);
    w.now_ms -= 30 * YEAR_MS;
    CHECK(signs_for(&w, old) && signs_for(&w, ca_roots_pem(w.ca).p));
    mem_free(old);
    pki_world_done(&w);
}

TEST(what_is_due_depends_on_the_age_and_on_outsiders)
{
    static const struct {
        int days;
        bool has_partner;
        enum ca_end due;
    } rows[] = {{1200, false, CA_END_LATER},  {1230, false, CA_END_ISSUER},
                {1900, false, CA_END_ISSUER}, /* it has expired */
                {2560, false, CA_END_ROOT},   {2560, true, CA_END_ISSUER},
                {3700, false, CA_END_ROOT},   {3700, true, CA_END_LATER}};
    struct pki_world w;

    shared_world_init(&w);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(ca_renewal_due(w.ca, rows[i].has_partner, w.now_ms + rows[i].days * CA_DAY_MS),
                  rows[i].due);
    w.now_ms += 6 * YEAR_MS;
    rotate(&w, &new_issuer); /* it ends with the root */
    CHECK_INT(ca_renewal_due(w.ca, true, w.now_ms + 3 * YEAR_MS), CA_END_LATER);
    pki_world_done(&w);
}
