/* The authority's record as JSON, and the passphrase of the keys in it. */
#include "mesh/base/secret.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "pki/ca_parts.h"
#include "pki/key_lock.h"

/* Store formats 1 and 2 have files of these names, except for the shared keys. */
const char *const ca_text_names[CA_TEXTS] = {
    [CA_ROOTS] = "root.crt",
    [CA_ISSUER] = "issuer.crt",
    [CA_ISSUER_KEY] = "issuer.key",
    [CA_NEXT_ROOTS] = "next-root.crt",
    [CA_NEXT_ISSUER] = "next-issuer.crt",
    [CA_NEXT_ISSUER_KEY] = "next-issuer.key",
    [CA_NEXT_CROSS] = "next-cross.crt",
    [CA_FORMER_ROOT] = "former-root.crt",
    [CA_CROSS] = "cross.crt",
    [CA_REQUEST_KEY] = "request.key",
    [CA_SHARED_KEY] = "shared-root.key",
    [CA_NEXT_SHARED_KEY] = "shared-next-root.key",
};

static const enum ca_text keys[] = {CA_ISSUER_KEY, CA_NEXT_ISSUER_KEY, CA_REQUEST_KEY,
                                    CA_SHARED_KEY, CA_NEXT_SHARED_KEY};

static const char *const stages[] = {
    [CA_STEADY] = "steady", [CA_TRUST] = "trust", [CA_ISSUE] = "issue", [CA_RETURN] = "return"};

const char *ca_stage_name(enum ca_stage stage)
{
    return stages[stage];
}

static int64_t time_or_zero(const struct node *root, const char *name)
{
    int64_t ms;

    return str_int(node_text(root, name), 0, INT64_MAX, &ms) ? ms : 0;
}

int ca_decode(struct str record, struct arena *a, struct ca_state *out, struct err *err)
{
    struct node *root;
    size_t stage = 0;

    *out = (struct ca_state){.stage = CA_STEADY};
    if (json_read(record, a, &root, err))
        return -1;
    while (stage < COUNT(stages) && !str_eq(node_text(root, "stage"), str_from(stages[stage])))
        stage++;
    if (stage == COUNT(stages) ||
        !str_int(node_text(root, "since"), 0, INT64_MAX, &out->since_ms) ||
        !str_uint(node_text(root, "change"), 0, UINT64_MAX, &out->change))
        return err_set(err, ERR_INVALID, "it is not what weft writes; restore it from a backup");
    out->stage = (enum ca_stage)stage;
    out->by_hand = node_is_true(root, "byHand");
    out->new_root = node_is_true(root, "newRoot");
    out->shares_new_keys = node_is_true(root, "sharesNewKeys");
    out->is_of_0_4 = !node_get(root, STR("sharesNewKeys"));
    out->offline_ms = time_or_zero(root, "offline");
    out->renewed_end_ms = time_or_zero(root, "renewedEnd");
    out->retired = node_text(root, "retired");
    for (size_t i = 0; i < CA_TEXTS; i++) {
        const struct node *text = node_get(root, str_from(ca_text_names[i]));

        if (text && text->kind == NODE_STRING)
            out->texts[i] = text->text;
    }
    return 0;
}

int ca_encode(const struct ca_state *s, struct buf *record, struct err *err)
{
    struct json_writer w = json_writer(record);

    json_object(&w, NULL);
    json_cstr(&w, "stage", stages[s->stage]);
    json_bool(&w, "byHand", s->by_hand);
    json_bool(&w, "newRoot", s->new_root);
    json_int(&w, "since", s->since_ms);
    json_uint(&w, "change", s->change);
    json_bool(&w, "sharesNewKeys", s->shares_new_keys);
    json_int(&w, "offline", s->offline_ms);
    json_int(&w, "renewedEnd", s->renewed_end_ms);
    json_str_if(&w, "retired", s->retired);
    for (size_t i = 0; i < CA_TEXTS; i++)
        json_str_if(&w, ca_text_names[i], s->texts[i]);
    json_end(&w);
    if (record->failed)
        return err_set(err, ERR_LIMIT, "the certificates of the authority have more than %u bytes",
                       CA_RECORD_MAX);
    return 0;
}

void ca_state_wipe(const struct ca_state *s)
{
    for (size_t i = 0; i < COUNT(keys); i++) {
        if (s->texts[keys[i]].n)
            key_wipe((char *)(uintptr_t)s->texts[keys[i]].p, s->texts[keys[i]].n);
    }
}

/* ---- the passphrase ---- */

static bool is_protected_by(struct str pem, struct str passphrase)
{
    struct err ignored;
    struct key *k = passphrase.n ? key_unlock(pem, passphrase, &ignored) : NULL;

    key_free(k);
    return k != NULL;
}

/* What is encrypted stays as it is where nobody says by what. */
int ca_protect_key(struct str pem, struct str from, struct str to, struct secret *out,
                   struct err *err)
{
    bool is_locked = key_is_locked(pem);
    struct key *k;
    int rc;

    if ((is_locked ? from.n : to.n) == 0)
        return 0;
    k = key_unlock(pem, from, err);
    if (!k)
        return is_locked && is_protected_by(pem, to) ? 0 : -1;
    rc = key_lock(k, to, out, err);
    key_free(k);
    return rc;
}

int ca_protect_record(struct str record, struct str from, struct str to, struct buf *out,
                      size_t *changed, struct err *err)
{
    struct ca_state s;
    struct arena a;
    struct secret pem;
    int rc;

    arena_init(&a);
    secret_init(&pem, KEY_LOCK_PEM_MAX);
    rc = ca_decode(arena_str(&a, record), &a, &s, err);
    for (size_t i = 0; rc == 0 && i < COUNT(keys); i++) {
        struct str *key = &s.texts[keys[i]];

        buf_clear(&pem.buf);
        if (key->n && ca_protect_key(*key, from, to, &pem, err)) {
            rc = err_wrap(err, "%s", ca_text_names[keys[i]]);
        } else if (pem.buf.n) {
            key_wipe((char *)(uintptr_t)key->p, key->n);
            *key = arena_str(&a, secret_str(&pem));
            ++*changed;
        }
    }
    if (rc == 0)
        rc = ca_encode(&s, out, err);
    ca_state_wipe(&s);
    secret_done(&pem);
    arena_done(&a);
    return rc;
}
