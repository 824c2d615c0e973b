#include "cmd/agent/link/stamp.h"

#include "cmd/agent/disk/state_file.h"
#include "mesh/format/json_writer.h"

#define LEFT_BYTES 2048u /* about 75 epochs; older ones are forgotten */

static const struct state_file file = {
    .name = "stamp.json",
    .max_bytes = 4096,
    .if_unusable = "a server with an older database is recognized only by its revision number",
    .if_unsaved = "after a restart, a server with an older database may go unnoticed",
};

static const struct state_file mark_file = {
    .name = "stamp-mark.json",
    .max_bytes = 4096,
    .if_unusable = "a stamp of another mesh may be taken for one of this mesh",
    .if_unsaved = "the server may take the stamp of the former mesh for lost rules",
};

static struct str load_mark(struct state_dir *files)
{
    struct state_json saved;
    const struct str mark = str_copy(node_text(state_file_load(files, &mark_file, &saved), "mark"));

    state_json_done(&saved);
    return mark;
}

static void save_mark(struct state_dir *files, struct str mark)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, mark_file.max_bytes);
    json_object(&w, NULL);
    json_str(&w, "mark", mark);
    json_end(&w);
    (void)state_file_save(files, &mark_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

bool stamp_is_foreign(const struct stamp *s)
{
    return !str_eq(s->mark, s->host_mark);
}

void stamp_load(struct stamp *s, struct state_dir *files)
{
    struct state_json saved;
    const struct node *root = state_file_load(files, &file, &saved);

    *s = (struct stamp){.files = files, .host_mark = load_mark(files)};
    s->text = str_copy(node_text(root, "stamp"));
    s->mark = str_copy(s->text.n > 0 ? node_text(root, "mark") : s->host_mark);
    if (stamp_is_foreign(s))
        root = NULL;
    s->epoch = str_copy(node_text(root, "epoch"));
    s->left = str_copy(node_text(root, "left"));
    s->has_stopped = node_is_true(root, "stopped");
    if (!str_uint(node_text(root, "storeSeq"), 0, UINT64_MAX, &s->store_seq))
        s->store_seq = 0;
    state_json_done(&saved);
}

void stamp_done(struct stamp *s)
{
    str_free(s->text);
    str_free(s->epoch);
    str_free(s->left);
    str_free(s->mark);
    str_free(s->host_mark);
}

void stamp_retry(struct stamp *s)
{
    struct json_writer w;
    struct buf text;

    if (!s->is_unsaved)
        return;
    buf_init(&text, file.max_bytes);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_str(&w, "stamp", s->text);
    json_str_if(&w, "mark", s->mark);
    json_str_if(&w, "left", s->left);
    json_flag(&w, "stopped", s->has_stopped);
    if (s->store_seq) {
        json_str(&w, "epoch", s->epoch);
        json_uint(&w, "storeSeq", s->store_seq);
    }
    json_end(&w);
    s->is_unsaved = state_file_save(s->files, &file, &text, NULL) != 0;
    buf_done(&text);
}

void stamp_reset(const char *state_dir, struct str new_mark)
{
    struct state_dir *files = state_dir_new(state_dir);
    struct stamp old;

    stamp_load(&old, files);
    if (new_mark.n > 0 && old.text.n > 0)
        save_mark(files, new_mark);
    if (old.text.n > 0)
        stamp_retry(&(struct stamp){
            .files = files, .text = old.text, .mark = old.mark, .is_unsaved = true});
    else
        state_file_remove(files, file.name);
    stamp_done(&old);
    state_dir_free(files);
}

void stamp_set(struct stamp *s, struct str text)
{
    if (str_eq(text, s->text))
        return;
    str_free(s->text);
    s->text = str_copy(text);
    str_free(s->mark);
    s->mark = str_copy(s->host_mark);
    s->is_unsaved = true;
    stamp_retry(s);
}

void stamp_set_stopped(struct stamp *s, bool has_stopped)
{
    s->is_unsaved |= s->has_stopped != has_stopped;
    s->has_stopped = has_stopped;
    stamp_retry(s);
}

void stamp_retire_epoch(struct stamp *s, struct str epoch)
{
    struct str rest = s->left, earlier;
    struct buf left;

    buf_init(&left, file.max_bytes);
    buf_printf(&left, "%.*s,", STR_ARG(epoch));
    while (str_cut(&rest, ',', &earlier) && buf_str(&left).n + earlier.n < LEFT_BYTES)
        buf_printf(&left, "%.*s,", STR_ARG(earlier));
    str_free(s->left);
    s->left = str_copy(buf_str(&left));
    buf_done(&left);
    s->is_unsaved = true;
    stamp_retry(s);
}

bool stamp_is_retired_epoch(const struct stamp *s, struct str epoch)
{
    struct str rest = s->left, left;

    while (str_cut(&rest, ',', &left)) {
        if (str_eq(left, epoch))
            return true;
    }
    return false;
}

uint64_t stamp_store_seq(const struct stamp *s, struct str epoch)
{
    return str_eq(epoch, s->epoch) ? s->store_seq : 0;
}

void stamp_set_with_seq(struct stamp *s, struct str text, struct str epoch, uint64_t store_seq)
{
    if (store_seq != s->store_seq || (store_seq && !str_eq(epoch, s->epoch))) {
        str_free(s->epoch);
        s->epoch = str_copy(epoch);
        s->store_seq = store_seq;
        s->is_unsaved = true;
    }
    if (str_eq(text, s->text))
        stamp_retry(s);
    else
        stamp_set(s, text);
}
