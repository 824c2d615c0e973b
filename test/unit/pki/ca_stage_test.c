/* An authority is exchanged, stage by stage, and what an operator brings is checked. */
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "pki/ca_parts.h"
#include "pki/key_lock.h"
#include "test/unit/fixtures/pki_world.h"

TESTS_USE_SYSTEM_CLOCK() /* as openssl does */

#define TD "cluster.local"

static const struct ca_source new_issuer = {.trust_domain = STR_INIT(TD)},
                              new_root = {.trust_domain = STR_INIT(TD), .new_root = true};

/* A host: its certificate, and the roots that it was told. */
struct host {
    char *chain, *roots;
};

static void issue_host(struct host *h, const struct pki_world *w)
{
    struct key *k = key_new();
    struct buf pem;

    buf_init(&pem, 1 << 18);
    pki_world_chain(w, k, WEB_URI, w->now_ms, &pem, NULL);
    mem_free(h->chain);
    mem_free(h->roots);
    h->chain = buf_steal(&pem);
    h->roots = str_dup(ca_roots_pem(w->ca));
    key_free(k);
}

static void host_done(struct host *h)
{
    mem_free(h->chain);
    mem_free(h->roots);
    *h = (struct host){NULL, NULL};
}

static bool verifies(const char *chain_pem, struct str roots_pem, int64_t now_ms)
{
    struct err err = {0};
    struct cert_chain *chain = cert_parse(str_from(chain_pem), &err),
                      *roots = cert_parse(roots_pem, &err);
    bool good;

    CHECK(chain && roots);
    good = cert_verify(chain, roots, now_ms, CERT_EITHER, NULL, &err) == 0;
    cert_free(chain);
    cert_free(roots);
    return good;
}

static bool trusts(const struct host *h, const struct host *other, const struct pki_world *w)
{
    return verifies(other->chain, str_from(h->roots), w->now_ms);
}

static char *server_chain(const struct pki_world *w)
{
    struct key *k = key_new();
    struct ca_leaf leaf = {.uri = STR_INIT(SERVER_URI)};
    struct err err = {0};
    struct buf pem;

    key_public(k, &leaf.key);
    buf_init(&pem, 1 << 18);
    CHECK_INT(ca_sign_server(w->ca, &leaf, w->now_ms, &pem, &err), 0);
    key_free(k);
    return buf_steal(&pem);
}

static bool trusts_server(const struct host *h, const struct pki_world *w)
{
    char *chain = server_chain(w);
    bool good = verifies(chain, str_from(h->roots), w->now_ms);

    mem_free(chain);
    return good;
}

/* Does a token with this pin find the server? */
static bool pin_leads_to_server(const uint8_t pin[HASH_BYTES], const struct pki_world *w)
{
    char *pem = server_chain(w);
    struct err err = {0};
    struct cert_chain *chain = cert_parse(str_from(pem), &err),
                      *root = chain ? cert_find_pin(chain, pin, &err) : NULL;
    bool good = root && cert_verify(chain, root, w->now_ms, CERT_SERVER, NULL, &err) == 0;

    cert_free(root);
    cert_free(chain);
    mem_free(pem);
    return good;
}

static enum ca_stage stage_of(const struct pki_world *w)
{
    struct ca_view v;

    ca_view(w->ca, &v);
    return v.stage;
}

static int step(struct pki_world *w, bool forth, struct err *err)
{
    struct buf record;

    buf_init(&record, CA_RECORD_MAX);
    return pki_world_apply(w, (forth ? ca_advance : ca_retreat)(w->ca, w->now_ms, &record, err),
                           &record, err);
}

static void begin(struct pki_world *w, const struct ca_source *s, enum ca_stage stage)
{
    struct err err = {0};

    if (pki_world_begin(w, s, w->now_ms, &err) != 0)
        print_error("%s\n", err.text);
    CHECK_INT(stage_of(w), stage);
}

static void move(struct pki_world *w, bool forth, enum ca_stage stage)
{
    struct err err = {0};

    CHECK_INT(step(w, forth, &err), 0);
    CHECK_INT(stage_of(w), stage);
}

static size_t key_files(const char *dir)
{
    static const char *const keys[] = {".key", NULL};
    char **names;
    size_t count;
    struct err err;

    CHECK_INT(file_list(dir, keys, &names, &count, &err), 0);
    file_list_free(names, count);
    return count;
}

TEST(hosts_trust_each_other_and_the_server_in_every_stage_of_a_new_root)
{
    struct host early = {0}, late = {0}, away = {0};
    uint8_t pin[HASH_BYTES];
    struct pki_world w;

    pki_world_init(&w, TD);
    issue_host(&away, &w);
    issue_host(&early, &w);
    issue_host(&late, &w);
    memcpy(pin, ca_pin(w.ca), sizeof(pin));
    begin(&w, &new_root, CA_TRUST);
    issue_host(&early, &w); /* while the other has not come yet */
    CHECK(trusts(&early, &late, &w) && trusts(&late, &early, &w) && trusts_server(&early, &w) &&
          trusts_server(&late, &w));
    issue_host(&late, &w);
    move(&w, true, CA_ISSUE);
    issue_host(&early, &w);
    CHECK(trusts(&early, &late, &w) && trusts(&late, &early, &w) && trusts_server(&early, &w) &&
          trusts_server(&late, &w));
    /* so nobody may be away as long as its certificate is valid */
    CHECK(!trusts(&away, &early, &w));
    CHECK(trusts_server(&away, &w));
    issue_host(&late, &w);
    move(&w, true, CA_STEADY);
    issue_host(&early, &w);
    CHECK(trusts(&early, &late, &w) && trusts(&late, &early, &w) && trusts_server(&early, &w) &&
          trusts_server(&late, &w));
    CHECK(!trusts(&early, &away, &w));
    /* It comes back: the server proves itself by the old root, and lets it in. */
    CHECK(trusts_server(&away, &w));
    CHECK(verifies(away.chain, ca_accepted_pem(w.ca), w.now_ms));
    CHECK(memcmp(pin, ca_pin(w.ca), sizeof(pin)) != 0);
    CHECK(pin_leads_to_server(pin, &w) && pin_leads_to_server(ca_pin(w.ca), &w));
    host_done(&early);
    host_done(&late);
    host_done(&away);
    pki_world_done(&w);
}

static void replace_root(struct pki_world *w)
{
    begin(w, &new_root, CA_TRUST);
    move(w, true, CA_ISSUE);
    move(w, true, CA_STEADY);
}

TEST(tokens_of_a_new_root_outlast_the_former_root)
{
    uint8_t former[HASH_BYTES];
    struct pki_world w;
    int64_t end_ms;

    pki_world_init(&w, TD);
    end_ms = w.ca->current->root.not_after_ms;
    memcpy(former, ca_pin(w.ca), sizeof(former));
    w.now_ms = end_ms - 100 * CA_DAY_MS;
    replace_root(&w);
    w.now_ms = end_ms;
    CHECK(pin_leads_to_server(former, &w) && pin_leads_to_server(ca_pin(w.ca), &w));
    w.now_ms++;
    CHECK(pin_leads_to_server(ca_pin(w.ca), &w));
    CHECK(!pin_leads_to_server(former, &w));
    pki_world_done(&w);
}

TEST(an_expired_root_is_replaced_without_its_key)
{
    struct pki_world w;
    struct err err = {0};

    pki_world_init(&w, TD);
    CHECK_INT(ca_remove(w.dir, CA_ROOT_KEY, &err), 0);
    w.now_ms = w.ca->current->root.not_after_ms + CA_DAY_MS;
    replace_root(&w);
    CHECK(pin_leads_to_server(ca_pin(w.ca), &w));
    CHECK(str_eq(ca_accepted_pem(w.ca), ca_roots_pem(w.ca)));
    pki_world_done(&w);
}

TEST(stages_can_be_reverted)
{
    struct host before = {0}, amid = {0};
    struct pki_world w;
    struct err err;

    pki_world_init(&w, TD);
    issue_host(&before, &w);
    CHECK_INT(step(&w, true, &err), -1);
    CHECK_INT(step(&w, false, &err), -1);
    begin(&w, &new_root, CA_TRUST);
    CHECK_INT(pki_world_begin(&w, &new_root, w.now_ms, &err), -1);
    CHECK_INT(err.code, ERR_CONFLICT);
    move(&w, false, CA_STEADY);
    CHECK_STR(ca_roots_pem(w.ca), before.roots);
    begin(&w, &new_root, CA_TRUST);
    move(&w, true, CA_ISSUE);
    issue_host(&amid, &w);
    move(&w, false, CA_RETURN);
    CHECK(trusts(&amid, &before, &w) && !trusts(&before, &amid, &w));
    issue_host(&amid, &w);
    CHECK(trusts(&before, &amid, &w));
    move(&w, false, CA_ISSUE);
    move(&w, false, CA_RETURN);
    move(&w, true, CA_STEADY);
    CHECK_STR(ca_roots_pem(w.ca), before.roots);
    host_done(&before);
    host_done(&amid);
    pki_world_done(&w);
}

TEST(a_new_issuer_below_the_same_root_changes_no_trust)
{
    struct host before = {0}, after = {0};
    struct pki_world w;

    pki_world_init(&w, TD);
    issue_host(&before, &w);
    begin(&w, &new_issuer, CA_ISSUE);
    issue_host(&after, &w);
    CHECK_TEXT(after.roots, before.roots);
    CHECK(trusts(&before, &after, &w) && trusts(&after, &before, &w));
    move(&w, true, CA_STEADY);
    issue_host(&after, &w);
    CHECK_TEXT(after.roots, before.roots);
    CHECK(trusts(&before, &after, &w) && trusts_server(&before, &w));
    begin(&w, &new_issuer, CA_ISSUE); /* the root's key is still there */
    host_done(&before);
    host_done(&after);
    pki_world_done(&w);
}

/* ---- the folders of several servers ---- */

TEST(the_key_of_a_root_stays_where_it_was_made_until_the_root_is_replaced)
{
    struct pki_world first, second = {.dir = "/tmp/weft-ca-test-XXXXXX"};
    struct ca_source without = new_root;
    struct err err = {0};

    pki_world_init(&first, TD);
    CHECK(mkdtemp(second.dir) != NULL);
    second.now_ms = first.now_ms;
    second.ca = ca_open(second.dir, ca_record(first.ca), STR_NONE, &err);
    CHECK(second.ca && ca_write_folder(second.ca, &err) == 0);
    CHECK_INT(key_files(second.dir), 0);
    CHECK_INT(pki_world_begin(&second, &new_issuer, second.now_ms, &err), -1);
    without.without_cross = true;
    begin(&second, &without, CA_TRUST);
    move(&second, false, CA_STEADY);
    CHECK_INT(key_files(second.dir), 0);
    begin(&second, &without, CA_TRUST);
    CHECK(ca_load(first.ca, ca_record(second.ca), &err) == 0 &&
          ca_write_folder(first.ca, &err) == 0);
    move(&first, true, CA_ISSUE);
    CHECK_INT(key_files(first.dir), 1);
    move(&first, true, CA_STEADY);
    CHECK_INT(key_files(first.dir), 0);
    /* The second server has slept through the stages. */
    CHECK(ca_load(second.ca, ca_record(first.ca), &err) == 0 &&
          ca_write_folder(second.ca, &err) == 0);
    begin(&second, &new_issuer, CA_ISSUE);
    CHECK_INT(key_files(second.dir), 1);
    pki_world_done(&first);
    pki_world_done(&second);
}

TEST(a_root_that_another_mesh_relies_on_changes_only_by_hand)
{
    struct ca_source s = new_root;
    struct pki_world w;
    struct err err = {0};
    struct buf record;

    pki_world_init(&w, TD);
    buf_init(&record, CA_RECORD_MAX);
    s.partner = STR("other.test");
    CHECK_INT(ca_begin(w.ca, &s, w.now_ms, &record, &err), -1);
    CHECK(err.code == ERR_CONFLICT && record.n == 0);
    CHECK_INT(key_files(w.dir), 1);
    s.new_root = false;
    CHECK_INT(ca_begin(w.ca, &s, w.now_ms, &record, &err), 0);
    s.new_root = s.by_hand = true;
    begin(&w, &s, CA_TRUST);
    buf_done(&record);
    pki_world_done(&w);
}

TEST(the_key_of_a_new_root_survives_until_its_record_is_stored)
{
    struct pki_world w;
    struct err err = {0};
    struct buf late, refused;

    pki_world_init(&w, TD);
    buf_init(&late, CA_RECORD_MAX);
    buf_init(&refused, CA_RECORD_MAX);
    CHECK_INT(ca_begin(w.ca, &new_root, w.now_ms, &late, &err), 0);
    CHECK_INT(ca_begin(w.ca, &new_root, w.now_ms, &refused, &err), 0);
    CHECK_INT(ca_write_folder(w.ca, &err), 0);
    CHECK_INT(key_files(w.dir), 3);
    CHECK_INT(pki_world_apply(&w, 0, &late, &err), 0);
    CHECK_INT(key_files(w.dir), 2);
    move(&w, true, CA_ISSUE);
    move(&w, true, CA_STEADY);
    begin(&w, &new_issuer, CA_ISSUE);
    buf_done(&refused);
    pki_world_done(&w);
}

/* ---- store formats 1 and 2 ---- */

/* Write the folder as these formats have it, from an authority in the stage CA_ISSUE. */
static void write_old_folder(const struct pki_world *w, bool is_installing)
{
    char name[CA_NEXT_KEY_NAME_MAX], state[256];
    struct err err;

    for (size_t i = 0; i < CA_TEXTS; i++) {
        if (w->ca->state.texts[i].n)
            CHECK_INT(ca_write_text(w->dir, ca_text_names[i], w->ca->state.texts[i], &err), 0);
    }
    ca_next_key_name(name, 1, w->ca->next->root.pin);
    CHECK_INT(ca_move(w->dir, name, w->dir, "next-root.key", &err), 0);
    if (is_installing)
        CHECK_INT(ca_write_text(w->dir, "former-root.crt", str_from(w->ca->anchor_pem), &err), 0);
    snprintf(state, sizeof(state),
             "{\"stage\":\"issue\",\"installing\":%s,\"byHand\":false,\"newRoot\":true,"
             "\"nextRootKey\":true,\"nextCross\":true,\"since\":1000,\"change\":2}\n",
             is_installing ? "true" : "false");
    CHECK_INT(ca_write_text(w->dir, "state.json", str_from(state), &err), 0);
}

/* These formats end a rotation by renaming files, and the power may have gone after each. */
TEST(a_folder_is_imported_at_any_point_of_a_rotation)
{
    static const char *const order[] = {"cross.crt", "root.key", "issuer.key", "issuer.crt",
                                        "root.crt"};

    for (int moved = -1; moved <= (int)COUNT(order); moved++) {
        struct host away = {0};
        struct pki_world w;
        struct err err = {0};
        struct buf record;
        char name[64], kept[128];

        pki_world_init(&w, TD);
        issue_host(&away, &w);
        begin(&w, &new_root, CA_TRUST);
        move(&w, true, CA_ISSUE);
        write_old_folder(&w, moved >= 0);
        for (int i = 0; i < moved; i++) {
            snprintf(name, sizeof(name), "next-%s", order[i]);
            CHECK_INT(ca_move(w.dir, name, w.dir, order[i], &err), 0);
        }
        buf_init(&record, CA_RECORD_MAX);
        snprintf(kept, sizeof(kept), "%s.kept", w.dir);
        CHECK(ca_can_import(w.dir));
        CHECK_INT(ca_import(w.dir, &record, &err), 0);
        CHECK_INT(ca_import_finish(w.dir, kept, &err), 0);
        CHECK(!ca_can_import(w.dir) && ca_can_import(kept) && !ca_has_file(kept, "root.key"));
        CHECK_INT(pki_world_apply(&w, 0, &record, &err), 0);
        if (moved < 0)
            move(&w, true, CA_STEADY);
        CHECK_INT(stage_of(&w), CA_STEADY);
        CHECK(trusts_server(&away, &w));
        CHECK(!verifies(away.chain, ca_roots_pem(w.ca), w.now_ms));
        CHECK(verifies(away.chain, ca_accepted_pem(w.ca), w.now_ms));
        CHECK_INT(key_files(w.dir), 1);
        begin(&w, &new_issuer, CA_ISSUE); /* root.key is that of the new root */
        host_done(&away);
        pki_world_remove(kept);
        pki_world_done(&w);
    }
}

/* ---- keys under a passphrase ---- */

static size_t protect(const struct pki_world *w, struct buf *record, const char *from,
                      const char *to)
{
    struct err err = {0};
    struct buf out;
    struct ca_protected done = {0};

    buf_init(&out, CA_RECORD_MAX);
    CHECK_INT(
        ca_protect_record(buf_str(record), str_from(from), str_from(to), &out, &done.changed, &err),
        0);
    CHECK_INT(ca_protect_folder(w->dir, str_from(from), str_from(to), &done, &err), 0);
    buf_done(record);
    *record = out;
    return done.changed;
}

TEST(encrypted_keys_need_their_passphrase)
{
    struct pki_world w;
    struct err err = {0};
    struct buf record;
    struct ca *ca;
    char command[512];

    pki_world_init(&w, TD);
    buf_init(&record, CA_RECORD_MAX);
    buf_add(&record, ca_record(w.ca));
    CHECK_INT(protect(&w, &record, "", "correct horse"), 2);
    CHECK_INT(protect(&w, &record, "", "correct horse"), 0);
    CHECK(ca_open(w.dir, buf_str(&record), STR_NONE, &err) == NULL);
    CHECK_INT(err.code, ERR_DENIED);
    CHECK(strstr(err.text, "passphrase") != NULL);
    CHECK(ca_open(w.dir, buf_str(&record), STR("wrong"), &err) == NULL);
    CHECK_INT(err.code, ERR_DENIED);
    ca = ca_look(w.dir, buf_str(&record), STR_NONE, &err);
    CHECK(ca != NULL);
    ca_close(ca);
    ca = ca_open(w.dir, buf_str(&record), STR("correct horse"), &err);
    CHECK(ca != NULL);
    ca_close(ca);
    if (access("/usr/bin/openssl", X_OK) == 0) { /* a standard form */
        snprintf(command, sizeof(command),
                 "openssl pkey -in %s/root.key -passin 'pass:correct horse' -noout", w.dir);
        CHECK_INT(system(command), 0);
    }
    CHECK_INT(protect(&w, &record, "correct horse", ""), 2);
    CHECK_INT(pki_world_apply(&w, 0, &record, &err), 0);
    pki_world_done(&w);
}

/* ---- what an operator brings ---- */

/* A company's authority by openssl: an RSA root, and below it one of each kind of certificate. */
static const char script[] =
    "set -e; cd %s; exec 2>/dev/null\n"
    "key() { openssl genpkey -algorithm \"$2\" $3 $4 -out $1.key; }\n"
    "sign() { openssl req -new -key $1.key -subj \"/DC=test/DC=corp/O=Corp/CN=$1\" -out x.csr\n"
    "  printf \"$4\" > x.ext; openssl x509 -req -in x.csr -CA $2.pem -CAkey $2.key -CAcreateserial "
    "-days $3 -extfile x.ext -out $1.pem; }\n"
    "key root RSA -pkeyopt rsa_keygen_bits:2048\n"
    "openssl req -x509 -new -key root.key -subj '/DC=test/DC=corp/O=Corp/CN=root' -days 100 -out "
    "root.pem"
    " -addext basicConstraints=critical,CA:TRUE,pathlen:1 -addext "
    "keyUsage=critical,keyCertSign,cRLSign\n"
    "CA='basicConstraints=critical,CA:TRUE\\nkeyUsage=critical,keyCertSign\\nsubjectKeyIdentifier="
    "hash\\nauthorityKeyIdentifier=keyid\\n'\n"
    "key mesh RSA -pkeyopt rsa_keygen_bits:2048; sign mesh root 50 \"$CA\"\n"
    "key deep EC -pkeyopt ec_paramgen_curve:P-384; sign deep mesh 50 \"$CA\"\n"
    "key third EC -pkeyopt ec_paramgen_curve:P-256; sign third deep 50 \"$CA\"\n"
    "key leaf EC -pkeyopt ec_paramgen_curve:P-256; sign leaf root 50 "
    "'basicConstraints=CA:FALSE\\n'\n"
    "key signer EC -pkeyopt ec_paramgen_curve:P-256; sign signer root 50 "
    "'basicConstraints=critical,CA:TRUE\\nkeyUsage=digitalSignature\\n'\n"
    "key bound EC -pkeyopt ec_paramgen_curve:P-256; sign bound root 50 \"${CA}nameConstraints="
    "critical,permitted;URI:" TD ",permitted;DNS:corp.test,excluded;IP:10.0.0.0/255.0.0.0\"\n"
    "key other EC -pkeyopt ec_paramgen_curve:P-256; sign other root 50 \"${CA}nameConstraints="
    "permitted;URI:other.test\"\n"
    "key over EC -pkeyopt ec_paramgen_curve:P-256; sign over root -1 \"$CA\" || { sign over root 0 "
    "\"$CA\"; }\n";

struct company {
    char dir[64];
    char *files[16];
    size_t count;
};

/* Made once: keys of RSA take their time. */
static char company_dir[] = "/tmp/weft-company-XXXXXX";
static bool has_company;

__attribute__((destructor)) static void remove_company(void)
{
    char command[128];

    snprintf(command, sizeof(command), "rm -rf %s", company_dir);
    if (has_company && system(command) != 0)
        print_error("%s is left\n", company_dir);
}

static bool company_init(struct company *c)
{
    char command[sizeof(script) + 64];

    if (access("/usr/bin/openssl", X_OK) != 0 && !test_is_ci())
        return false;
    if (!has_company) {
        has_company = mkdtemp(company_dir) != NULL;
        CHECK(has_company);
        snprintf(command, sizeof(command), script, company_dir);
        CHECK_INT(system(command), 0);
    }
    *c = (struct company){.count = 0};
    snprintf(c->dir, sizeof(c->dir), "%s", company_dir);
    return true;
}

static struct authority_text file_of(struct company *c, const char *name, const char *as)
{
    struct buf text;
    struct err err;
    char path[512];

    if (!name)
        return (struct authority_text){as, STR_NONE};
    snprintf(path, sizeof(path), "%s/%s", c->dir, name);
    buf_init(&text, 1 << 16);
    CHECK_INT(file_read(path, &text, &err), 0);
    c->files[c->count] = buf_steal(&text);
    return (struct authority_text){as, str_from(c->files[c->count++])};
}

static void company_texts(struct company *c, const char *cert, const char *key, const char *chain,
                          const char *roots, struct authority_texts *out)
{
    *out = (struct authority_texts){.certificate = file_of(c, cert, "ca-cert.pem"),
                                    .key = file_of(c, key, "ca-key.pem"),
                                    .chain = file_of(c, chain, "cert-chain.pem"),
                                    .roots = file_of(c, roots, "root-cert.pem")};
}

static void company_clear(struct company *c)
{
    while (c->count)
        mem_free(c->files[--c->count]);
}

TEST(mismatched_input_is_refused_with_its_reason_and_changes_nothing)
{
    static const struct {
        const char *cert, *key, *chain, *roots, *says;
    } rows[] = {
        {"mesh.pem", "deep.key", NULL, "root.pem", "ca-key.pem is not the key of ca-cert.pem"},
        {"deep.pem", "deep.key", NULL, "root.pem",
         "the chain has a hole: the certificate of \"DC=test, DC=corp, O=Corp, CN=mesh\", which "
         "issued"},
        {"third.pem", "third.key", "deep.pem", "root.pem",
         "CN=mesh\", which issued \"DC=test, DC=corp, O=Corp, CN=deep\", is neither in "
         "cert-chain.pem nor in root-cert.pem"},
        {"leaf.pem", "leaf.key", NULL, "root.pem",
         "CN=leaf\" is not the certificate of an authority"},
        {"signer.pem", "signer.key", NULL, "root.pem",
         "does not let it sign certificates (keyCertSign)"},
        {"other.pem", "other.key", NULL, "root.pem", "is not permitted by the name constraints"},
        {"over.pem", "over.key", NULL, "root.pem", "expired"},
        {"mesh.pem", NULL, NULL, "root.pem", "ca-key.pem is missing"},
        {"mesh.pem", "mesh.key", NULL, NULL, "root-cert.pem is missing"},
        {"mesh.key", "mesh.key", NULL, "root.pem", "ca-cert.pem: "},
    };
    struct company c;
    struct pki_world w;
    struct ca_view before, after;

    if (!company_init(&c))
        skip();
    pki_world_init(&w, TD);
    ca_view(w.ca, &before);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct authority_texts t;
        struct err err = {0};

        company_texts(&c, rows[i].cert, rows[i].key, rows[i].chain, rows[i].roots, &t);
        CHECK_INT(pki_world_begin(&w, &(struct ca_source){.trust_domain = STR(TD), .given = &t},
                                  clock_wall_ms() + 2000, &err),
                  -1);
        if (!strstr(err.text, rows[i].says))
            print_error("row %zu: %s\n", i, err.text);
        CHECK(strstr(err.text, rows[i].says) != NULL);
        company_clear(&c);
    }
    ca_view(w.ca, &after);
    CHECK_INT(after.stage, CA_STEADY);
    CHECK_INT(after.change, before.change);
    pki_world_done(&w);
    company_clear(&c);
}

TEST(names_outside_the_constraints_are_left_out_of_the_servers_certificate)
{
    const struct str dns[] = {STR_INIT("weft.other.test"), STR_INIT("weft.corp.test")};
    struct addr ips[2];
    struct ca_leaf leaf = {.uri = STR("spiffe://" TD "/weft/server"),
                           .dns = dns,
                           .dns_count = 2,
                           .ips = ips,
                           .ip_count = 2};
    struct cert_chain *chain;
    struct authority_texts t;
    struct pki_world w;
    struct company c;
    struct key *key;
    struct err err;
    struct buf pem;

    if (!company_init(&c))
        skip();
    company_texts(&c, "bound.pem", "bound.key", NULL, "root.pem", &t);
    pki_world_init(&w, TD);
    w.now_ms = clock_wall_ms() + 2000;
    begin(&w, &(struct ca_source){.trust_domain = STR(TD), .given = &t}, CA_TRUST);
    move(&w, true, CA_ISSUE);
    move(&w, true, CA_STEADY);
    CHECK(addr_parse_ip(STR("10.0.0.1"), &ips[0]) && addr_parse_ip(STR("192.0.2.1"), &ips[1]));
    key = key_new();
    key_public(key, &leaf.key);
    buf_init(&pem, CERT_TEXT_MAX);
    CHECK_INT(ca_sign_server(w.ca, &leaf, w.now_ms, &pem, &err), 0);
    chain = cert_parse(buf_str(&pem), &err);
    CHECK_INT(cert_verify(chain, ca_signer(w.ca)->roots, w.now_ms, CERT_SERVER, NULL, &err), 0);
    CHECK(cert_has_name(chain, dns[1]) && !cert_has_name(chain, dns[0]));
    CHECK(cert_has_name(chain, STR("192.0.2.1")));
    cert_free(chain);
    buf_done(&pem);
    key_free(key);
    pki_world_done(&w);
    company_clear(&c);
}

TEST(a_path_that_is_longer_than_the_root_allows_is_refused)
{
    struct company c;
    struct authority_texts t;
    struct err err = {0};
    struct authority *a;
    char command[512];

    if (!company_init(&c))
        skip();
    snprintf(command, sizeof(command), "cd %s && cat deep.pem mesh.pem > chain.pem", c.dir);
    CHECK_INT(system(command), 0);
    company_texts(&c, "third.pem", "third.key", "chain.pem", "root.pem", &t);
    a = authority_new(&t, false, &err);
    CHECK(a == NULL);
    CHECK(strstr(err.text, "has path length 1, but the number of authorities below it is 3") !=
          NULL);
    company_clear(&c);
}

/* An intermediate of RSA with a company's name, as Istio's cacerts hold it; then below a chain of
 * two. */
TEST(a_companys_authority_takes_over_and_hosts_trust_each_other)
{
    static const struct {
        const char *cert, *key, *chain;
    } rows[] = {{"mesh.pem", "mesh.key", "root.pem"}, {"root.pem", "root.key", NULL}};
    struct company c;

    if (!company_init(&c))
        skip();
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct host before = {0}, after = {0};
        struct authority_texts t;
        struct pki_world w;

        company_texts(&c, rows[i].cert, rows[i].key, rows[i].chain, "root.pem", &t);
        pki_world_init(&w, TD);
        w.now_ms = clock_wall_ms() + 2000;
        begin(&w, &(struct ca_source){.trust_domain = STR(TD), .given = &t}, CA_TRUST);
        issue_host(&before, &w);
        move(&w, true, CA_ISSUE);
        issue_host(&after, &w);
        CHECK(trusts(&before, &after, &w) && trusts(&after, &before, &w));
        move(&w, true, CA_STEADY);
        issue_host(&after, &w);
        CHECK(trusts(&before, &after, &w) && trusts_server(&before, &w) &&
              trusts_server(&after, &w));
        CHECK(pin_leads_to_server(ca_pin(w.ca), &w));
        host_done(&before);
        host_done(&after);
        pki_world_done(&w);
    }
    company_clear(&c);
}

/* root-cert.pem may name others that hosts are to trust. */
TEST(several_roots_are_trusted)
{
    static const char *const certs[] = {"mesh", "root"};
    struct company c;

    if (!company_init(&c))
        skip();
    for (size_t i = 0; i < COUNT(certs); i++) {
        struct pki_world w, other;
        struct authority_texts t;
        struct host theirs = {0};
        struct cert_chain *all;
        struct buf roots;
        struct err err = {0};
        char cert[32], key[32];

        snprintf(cert, sizeof(cert), "%s.pem", certs[i]);
        snprintf(key, sizeof(key), "%s.key", certs[i]);
        company_texts(&c, cert, key, NULL, "root.pem", &t);
        pki_world_init(&other, TD);
        pki_world_init(&w, TD);
        buf_init(&roots, 1 << 16);
        buf_add(&roots, ca_roots_pem(other.ca));
        buf_add(&roots, t.roots.text);
        t.roots.text = buf_str(&roots);
        w.now_ms = clock_wall_ms() + 2000;
        begin(&w, &(struct ca_source){.trust_domain = STR(TD), .given = &t}, CA_TRUST);
        move(&w, true, CA_ISSUE);
        move(&w, true, CA_STEADY);
        all = cert_parse(ca_roots_pem(w.ca), &err);
        CHECK(all != NULL);
        CHECK_INT(cert_count(all), 2);
        issue_host(&theirs, &other);
        CHECK(verifies(theirs.chain, ca_roots_pem(w.ca), w.now_ms));
        CHECK(pin_leads_to_server(ca_pin(w.ca), &w));
        cert_free(all);
        host_done(&theirs);
        buf_done(&roots);
        pki_world_done(&w);
        pki_world_done(&other);
        company_clear(&c);
    }
}

TEST(a_request_is_signed_by_others_and_its_key_never_leaves)
{
    struct company c;
    struct pki_world w;
    struct authority_texts t;
    struct buf first, second, record;
    struct err err = {0};
    char command[1024], path[512];

    if (!company_init(&c))
        skip();
    pki_world_init(&w, TD);
    buf_init(&first, 1 << 14);
    buf_init(&second, 1 << 14);
    for (size_t i = 0; i < 2; i++) {
        buf_init(&record, CA_RECORD_MAX);
        CHECK_INT(ca_request(w.ca, STR(TD), i ? &second : &first, &record, &err), 0);
        CHECK_INT(pki_world_apply(&w, 0, &record, &err), 0);
    }
    snprintf(path, sizeof(path), "%s/own.csr", c.dir);
    CHECK_INT(file_write(path, buf_str(&first), 0600, &err), 0);
    snprintf(command, sizeof(command),
             "cd %s && openssl x509 -req -in own.csr -copy_extensions copyall -CA root.pem -CAkey "
             "root.key -CAcreateserial -days 9 -out own.pem 2>/dev/null",
             c.dir);
    CHECK_INT(system(command), 0);
    company_texts(&c, "own.pem", NULL, NULL, "root.pem", &t);
    w.now_ms = clock_wall_ms() + 2000;
    begin(&w, &(struct ca_source){.trust_domain = STR(TD), .given = &t}, CA_TRUST);
    move(&w, true, CA_ISSUE);
    move(&w, true, CA_STEADY);
    CHECK_INT(w.ca->state.texts[CA_REQUEST_KEY].n, 0);
    buf_done(&first);
    buf_done(&second);
    pki_world_done(&w);
    company_clear(&c);
}

/* The old root's key is elsewhere: the operator has to say that hosts may be lost. */
TEST(a_new_root_without_the_old_ones_key_is_a_choice)
{
    struct pki_world w;
    struct err err = {0};
    struct ca_source s = new_root;
    char path[512];

    pki_world_init(&w, TD);
    snprintf(path, sizeof(path), "%s/root.key", w.dir);
    CHECK_INT(unlink(path), 0);
    CHECK_INT(pki_world_begin(&w, &s, w.now_ms, &err), -1);
    CHECK_INT(err.code, ERR_MISSING);
    CHECK_INT(stage_of(&w), CA_STEADY);
    s.without_cross = true;
    begin(&w, &s, CA_TRUST);
    move(&w, true, CA_ISSUE);
    move(&w, true, CA_STEADY);
    CHECK(pin_leads_to_server(ca_pin(w.ca), &w));
    /* whoever has that key gets in no more */
    CHECK(str_eq(ca_accepted_pem(w.ca), ca_roots_pem(w.ca)));
    pki_world_done(&w);
}

TEST(expiry_is_reported_in_time)
{
    static const struct {
        int64_t before_end_ms;
        enum ca_end end;
    } rows[] = {{200 * CA_DAY_MS, CA_END_LATER},
                {179 * CA_DAY_MS, CA_END_ISSUER},
                {-CA_DAY_MS, CA_END_ISSUER}};
    struct pki_world w;

    pki_world_init(&w, TD);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(ca_ends_soon(w.ca, ca_issuer_not_after_ms(w.ca) - rows[i].before_end_ms),
                  rows[i].end);
    CHECK_INT(ca_ends_soon(w.ca, w.now_ms + CA_ROOT_MS - 300 * CA_DAY_MS), CA_END_ROOT);
    begin(&w, &new_issuer, CA_ISSUE);
    CHECK_INT(ca_ends_soon(w.ca, ca_issuer_not_after_ms(w.ca)),
              CA_END_ISSUER); /* it is forgotten */
    move(&w, false, CA_RETURN);
    w.now_ms = ca_issuer_not_after_ms(w.ca) - CA_DAY_MS;
    move(&w, false, CA_ISSUE);
    CHECK_INT(ca_ends_soon(w.ca, ca_issuer_not_after_ms(w.ca)), CA_END_LATER);
    pki_world_done(&w);
}
