/* Rotates the issuer and the root without a failed request.
 *
 *   stage    ca_advance, when                      ca_retreat
 *   STEADY   (ca_begin: TRUST with a new root or if announced, else ISSUE)
 *   TRUST    ISSUE: every host has the new root    STEADY: nothing was signed
 *   ISSUE    STEADY with the new issuer: no        RETURN
 *            certificate of the old one is in use
 *   RETURN   STEADY with the old issuer: no        ISSUE
 *            certificate of the new one is in use
 *
 * cmd/server/certs/rotation.c decides when the next stage begins. */
#include "mesh/base/text.h"
#include "pki/ca_parts.h"

/* Certificates signed before since_ms may belong to the previous stage. */
static struct ca_state entered(const struct ca *ca, enum ca_stage stage, int64_t now_ms)
{
    struct ca_state s = ca->state;

    s.stage = stage;
    s.since_ms = (now_ms / 1000 + 1) * 1000;
    s.change++;
    if (stage != CA_STEADY)
        return s;
    s.by_hand = s.new_root = false;
    for (size_t i = CA_NEXT_ROOTS; i <= CA_NEXT_CROSS; i++)
        s.texts[i] = STR_NONE;
    s.texts[CA_NEXT_SHARED_KEY] = STR_NONE;
    return s;
}

static int enter_stage(const struct ca *ca, enum ca_stage stage, int64_t now_ms, struct buf *record,
                       struct err *err)
{
    const struct ca_state s = entered(ca, stage, now_ms);

    return ca_encode(&s, record, err);
}

/* The new texts take the place of the old ones. */
static int install(const struct ca *ca, int64_t now_ms, struct buf *record, struct err *err)
{
    const struct str *old = ca->state.texts;
    struct ca_state s = entered(ca, CA_STEADY, now_ms);
    const struct cert_info *root = &ca->current->root, *next = &ca->next->root;
    bool has_same_key = hash_eq(root->pin, next->pin);
    struct buf retired;
    int rc;

    for (size_t i = 0; i <= CA_ISSUER_KEY; i++)
        s.texts[i] = old[CA_NEXT_ROOTS + i];
    s.texts[CA_REQUEST_KEY] = STR_NONE; /* the signing request is answered or superseded */
    if (ca->state.new_root && !(has_same_key && str_eq(old[CA_NEXT_CROSS], old[CA_CROSS]))) {
        s.texts[CA_CROSS] = old[CA_NEXT_CROSS];
        s.texts[CA_FORMER_ROOT] = old[CA_NEXT_CROSS].n ? str_from(ca->anchor_pem) : STR_NONE;
    }
    buf_init(&retired, CA_RECORD_MAX);
    buf_add(&retired, s.retired);
    if (!has_same_key) {
        hex_encode(&retired, root->pin, HASH_BYTES);
        s.texts[CA_SHARED_KEY] = old[CA_NEXT_SHARED_KEY];
        s.offline_ms = s.renewed_end_ms = 0;
    } else if (next->not_after_ms > root->not_after_ms && s.renewed_end_ms < now_ms) {
        s.renewed_end_ms = root->not_after_ms;
    }
    s.retired = buf_str(&retired);
    rc = ca_encode(&s, record, err);
    buf_done(&retired);
    return rc;
}

/* Cross-signs the new root with the old one, for hosts that are offline during the rotation. */
static int make_cross(const struct ca *ca, const struct ca_source *s, const struct ca_material *m,
                      int64_t now_ms, struct buf *pem, struct err *err)
{
    struct cert_chain *all, *root;
    int rc;

    if (s->root_key.n == 0 && !ca_has_root_key(ca)) {
        (void)err_set(err, ERR_MISSING,
                      "root.key of the present root is not in %s. It certifies the new root for "
                      "hosts that are away during the rotation: "
                      "name its file with --root-key, or say --without-root-key; then such hosts "
                      "have to join again",
                      ca->dir);
        return err_because(err, CAUSE_NO_ROOT_KEY);
    }
    all = cert_parse(buf_str(&m->roots), err);
    root = all ? cert_find_pin(all, m->pin, err) : NULL;
    rc = root ? ca_make_cross(ca, s, root, now_ms, pem, err) : -1;
    cert_free(all);
    cert_free(root);
    return rc;
}

static int check_partner(const struct ca *ca, const struct ca_source *s,
                         const struct ca_material *m, struct err *err)
{
    if (s->partner.n == 0 || s->by_hand || hash_eq(m->pin, ca->current->root.pin))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "a new root would end all calls with %.*s, which the MeshConfig trusts: add "
                   "--by-hand, give that mesh the roots of weft export istio --roots, and then go "
                   "on with weft ca next",
                   STR_ARG(s->partner));
}

int ca_begin(const struct ca *ca, const struct ca_source *s, int64_t now_ms, struct buf *record,
             struct err *err)
{
    struct ca_state state = entered(ca, CA_ISSUE, now_ms);
    char name[CA_NEXT_KEY_NAME_MAX];
    struct ca_material m;
    struct buf cross;
    int rc;

    if (ca->state.stage != CA_STEADY)
        return err_set(err, ERR_CONFLICT, "a rotation is under way already: weft ca status");
    if (s->keeps_root_key && (!s->new_root || s->given || s->without_cross))
        return err_set(err, ERR_INVALID,
                       "--keep-key belongs to --root, and excludes --without-root-key");
    if (s->root_key.n && s->without_cross)
        return err_set(err, ERR_INVALID, "give only one of --root-key and --without-root-key");
    if (ca_make(s, ca, now_ms, &m, err) != 0)
        return -1;
    buf_init(&cross, CA_PEM_MAX);
    state.by_hand = s->by_hand;
    state.new_root = !str_eq(buf_str(&m.roots), str_from(ca->current->roots_pem));
    state.stage = state.new_root ? CA_TRUST : CA_ISSUE;
    rc = check_partner(ca, s, &m, err);
    /* An expired root can certify nothing, so its key is not needed. */
    if (s->keeps_root_key)
        buf_add(&cross, ca->state.texts[CA_CROSS]);
    else if (rc == 0 && state.new_root && !s->without_cross &&
             now_ms <= ca->current->root.not_after_ms)
        rc = make_cross(ca, s, &m, now_ms, &cross, err);
    state.texts[CA_NEXT_SHARED_KEY] = secret_str(&m.shared_pem);
    ca_put_material(&state, CA_NEXT_ROOTS, &m);
    state.texts[CA_NEXT_CROSS] = buf_str(&cross);
    if (rc == 0)
        rc = ca_encode(&state, record, err);
    ca_next_key_name(name, state.change, m.pin);
    if (rc == 0 && m.root_key && m.shared_pem.buf.n == 0 &&
        (s->given || (s->new_root && !s->keeps_root_key)))
        rc = ca_write_key(ca->dir, name, m.root_key, ca_passphrase(ca), err);
    buf_done(&cross);
    ca_material_done(&m);
    return rc;
}

int ca_advance(const struct ca *ca, int64_t now_ms, struct buf *record, struct err *err)
{
    switch (ca->state.stage) {
    case CA_TRUST:
        return enter_stage(ca, CA_ISSUE, now_ms, record, err);
    case CA_ISSUE:
        return install(ca, now_ms, record, err);
    case CA_RETURN:
        return enter_stage(ca, CA_STEADY, now_ms, record, err);
    case CA_STEADY:
        break;
    }
    return err_set(err, ERR_CONFLICT, "no rotation is under way");
}

int ca_retreat(const struct ca *ca, int64_t now_ms, struct buf *record, struct err *err)
{
    switch (ca->state.stage) {
    case CA_TRUST:
        return enter_stage(ca, CA_STEADY, now_ms, record, err);
    case CA_ISSUE:
        return enter_stage(ca, CA_RETURN, now_ms, record, err);
    case CA_RETURN:
        return enter_stage(ca, CA_ISSUE, now_ms, record, err);
    case CA_STEADY:
        break;
    }
    return err_set(err, ERR_CONFLICT,
                   "no rotation is under way: to have the authority of before again, rotate to it");
}
