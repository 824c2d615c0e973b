/* The authority of store formats 1 and 2: a file for each text of the record, and state.json. */
#include "mesh/base/secret.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "pki/ca_parts.h"

#define STATE         "state.json"
#define NEXT_ROOT_KEY "next-root.key"

/* What state.json has besides the members of a record. */
struct folder_state {
    struct ca_state state;
    bool is_installing; /* the files of a rotation were being renamed, one by one */
    bool has_next_root_key, has_next_cross;
};

static int read_file(const char *dir, const char *name, struct arena *a, struct str *out,
                     struct err *err)
{
    struct secret text;
    int rc;

    secret_init(&text, CA_PEM_MAX);
    rc = ca_has_file(dir, name) ? ca_read_text(dir, name, &text.buf, err) : 0;
    *out = arena_str(a, secret_str(&text));
    secret_done(&text);
    return rc;
}

/* An authority that was never rotated has no state.json. */
static int read_folder(const char *dir, struct arena *a, struct folder_state *out, struct err *err)
{
    struct node *root;
    struct str text;

    *out = (struct folder_state){.state.stage = CA_STEADY};
    if (ca_has_file(dir, STATE)) {
        if (read_file(dir, STATE, a, &text, err) || ca_decode(text, a, &out->state, err) ||
            json_read(text, a, &root, err))
            return err_wrap(err, "%s/" STATE, dir);
        out->is_installing = node_is_true(root, "installing");
        out->has_next_root_key = node_is_true(root, "nextRootKey");
        out->has_next_cross = node_is_true(root, "nextCross");
    }
    for (size_t i = 0; i < CA_TEXTS; i++) {
        if (read_file(dir, ca_text_names[i], a, &out->state.texts[i], err))
            return -1;
    }
    return 0;
}

static void finish_installing(struct folder_state *f)
{
    static const enum ca_text moves[][2] = {{CA_NEXT_ROOTS, CA_ROOTS},
                                            {CA_NEXT_ISSUER, CA_ISSUER},
                                            {CA_NEXT_ISSUER_KEY, CA_ISSUER_KEY},
                                            {CA_NEXT_CROSS, CA_CROSS}};
    struct ca_state *s = &f->state;

    if (s->new_root && !f->has_next_cross)
        s->texts[CA_CROSS] = s->texts[CA_FORMER_ROOT] = STR_NONE;
    for (size_t i = 0; i < COUNT(moves); i++) {
        if (s->texts[moves[i][0]].n)
            s->texts[moves[i][1]] = s->texts[moves[i][0]];
    }
    s->texts[CA_REQUEST_KEY] = STR_NONE;
    s->stage = CA_STEADY;
    s->by_hand = s->new_root = false;
    s->change++;
}

bool ca_can_import(const char *dir)
{
    return ca_has_file(dir, ca_text_names[CA_ISSUER_KEY]);
}

int ca_import(const char *dir, struct buf *record, struct err *err)
{
    struct folder_state f;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = read_folder(dir, &a, &f, err);
    if (rc == 0 && f.is_installing)
        finish_installing(&f);
    for (size_t i = CA_NEXT_ROOTS; f.state.stage == CA_STEADY && i <= CA_NEXT_CROSS; i++)
        f.state.texts[i] = STR_NONE; /* left over from an interrupted rotation */
    if (rc == 0)
        rc = ca_encode(&f.state, record, err);
    ca_state_wipe(&f.state);
    arena_done(&a);
    return rc;
}

/* Keys of roots stay in the folder, where the operator looks for them. */
static int settle_root_keys(const char *dir, const struct folder_state *f, struct err *err)
{
    char name[CA_NEXT_KEY_NAME_MAX];
    uint8_t pin[HASH_BYTES];

    if (f->is_installing && f->state.new_root && !f->has_next_root_key)
        return ca_remove(dir, CA_ROOT_KEY, err);
    if (f->is_installing)
        return ca_move(dir, NEXT_ROOT_KEY, dir, CA_ROOT_KEY, err);
    if (f->state.stage == CA_STEADY || !ca_first_pin(f->state.texts[CA_NEXT_ROOTS], pin))
        return ca_remove(dir, NEXT_ROOT_KEY, err);
    ca_next_key_name(name, f->state.change, pin);
    return ca_move(dir, NEXT_ROOT_KEY, dir, name, err);
}

/* issuer.key goes last: as long as it is there, the next start repeats this. */
int ca_import_finish(const char *dir, const char *kept, struct err *err)
{
    const char *last = ca_text_names[CA_ISSUER_KEY];
    struct folder_state f;
    struct arena a;
    int rc = 0;

    arena_init(&a);
    if (read_folder(dir, &a, &f, err) || settle_root_keys(dir, &f, err) ||
        file_mkdirs(kept, 0700, err) || ca_move(dir, STATE, kept, STATE, err))
        rc = -1;
    for (size_t i = 0; rc == 0 && i < CA_TEXTS; i++) {
        if (i != CA_ISSUER_KEY)
            rc = ca_move(dir, ca_text_names[i], kept, ca_text_names[i], err);
    }
    ca_state_wipe(&f.state);
    arena_done(&a);
    return rc ? -1 : ca_move(dir, last, kept, last, err);
}
