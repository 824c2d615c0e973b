#include "cmd/modules/workload/agent/jwts.h"

#include <unistd.h>

#include "cmd/agent/certs/user_folder.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/modules/workload/common/service_jwt.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/jwk.h"
#include "pki/lifetime.h"

#define LOOK_MS      5000 /* between looks at the files and the wall clock */
#define RETRY_MAX_MS 30000
#define REPORT_MS    4000 /* a missing token is a problem once the pause between tries is this long */
#define REASON_BYTES 300
#define COPIES_BYTES (16u << 20)

enum { NOTE_TIMER = 1, NOTE_FOLLOW = 2 };

struct token {
    struct arena arena; /* of the texts that say what is wanted */
    struct str ns, service, account, identity, name, audience;
    const char *folder, *file;
    uint32_t user;
    bool is_wanted;

    struct str text, key_id, issuer; /* on the heap; empty: there is no token */
    int64_t issued_ms;               /* by this host's wall clock */
    int64_t life_ms, renew_after_ms;
    bool is_written;
    struct str unwritten; /* on the heap: why not; empty: nothing has failed */

    size_t asked;          /* its place in the request under way, from 1; else 0 */
    int64_t rest_until_ms; /* of the loop */
    int64_t retry_ms;      /* the last pause; 0: the last request has succeeded */
    struct str failure;    /* on the heap: why the last request has failed */
};

struct jwts {
    struct agent_state *agent;
    struct arena arena; /* of the paths */
    const char *dir, *keys_file;
    const char *copies_file; /* a map from each file to its token, because a boot empties /run */
    bool has_old_copies;
    struct task task;
    struct timer timer;
    struct map tokens; /* by file -> struct token * */
    struct fetch *fetch;
    struct str keys; /* on the heap */
    struct problem *problem;
};

/* ---- one token ---- */

static void token_free(struct token *t)
{
    if (!t)
        return;
    str_free(t->text);
    str_free(t->key_id);
    str_free(t->issuer);
    str_free(t->unwritten);
    str_free(t->failure);
    arena_done(&t->arena);
    mem_free(t);
}

static int64_t age_ms(const struct jwts *j, const struct token *t)
{
    return loop_wall_ms(j->agent->loop) - t->issued_ms;
}

static bool is_valid(const struct jwts *j, const struct token *t)
{
    return t->text.n > 0 && age_ms(j, t) < t->life_ms;
}

/* Adopt `text` if it is what is wanted. A new token's age counts from now, so that renewal does not
 * depend on the server's clock. `spread` delays the renewal by up to a tenth. */
static bool adopt(const struct jwts *j, struct token *t, struct str text, bool is_new,
                  uint64_t spread)
{
    const int64_t now_ms = loop_wall_ms(j->agent->loop);
    struct service_jwt claims;
    struct jwt parts;
    struct arena a;
    bool fits;

    arena_init(&a);
    fits = service_jwt_read(text, &a, &parts, &claims) && str_eq(claims.subject, t->identity) &&
           str_eq(claims.audience, t->audience);
    if (fits) {
        str_replace(&t->text, text);
        str_replace(&t->key_id, parts.kid);
        str_replace(&t->issuer, claims.issuer);
        t->issued_ms = is_new ? now_ms : claims.issued_ms;
        t->life_ms = claims.expires_ms - claims.issued_ms;
        t->renew_after_ms = t->life_ms / LIFETIME_SHARE;
        t->renew_after_ms += (int64_t)(spread % (uint64_t)(t->renew_after_ms / 10 + 1));
        t->is_written = !is_new;
    }
    arena_done(&a);
    return fits;
}

/* Returns false, and remembers why, if the folder cannot be used. */
static bool open_folder(const struct jwts *j, struct token *t)
{
    struct err err;
    bool is_open = user_folder_open(j->dir, t->folder, t->user, &err) == 0;

    str_replace(&t->unwritten, is_open ? STR_NONE : str_from(err.text));
    return is_open;
}

static void discard(struct jwts *j, struct token *t)
{
    j->has_old_copies |= t->text.n > 0;
    str_replace(&t->text, STR_NONE);
    if (open_folder(j, t))
        (void)unlink(t->file); /* there may be none */
}

/* Take the token that an earlier agent has left in the file, or else its copy if that is valid. A
 * file with another token is deleted. */
static void load(struct jwts *j, struct token *t, const struct node *copies)
{
    const struct node *copy = node_get(copies, str_from(t->file));
    struct err absent;
    struct buf text;
    bool has_file;

    buf_init(&text, JWT_BYTES_MAX);
    has_file = open_folder(j, t) && file_read(t->file, &text, &absent) == 0 &&
               adopt(j, t, buf_str(&text), false, 0);
    buf_done(&text);
    if (has_file)
        return;
    discard(j, t);
    if (copy && adopt(j, t, copy->text, false, 0) && !is_valid(j, t))
        discard(j, t);
    t->is_written = false;
}

/* Write the file if it is outdated, or if somebody has deleted it. */
static void save(const struct jwts *j, struct token *t)
{
    struct err err;

    if (t->text.n == 0 || (t->is_written && !file_is_absent(t->file)))
        return;
    t->is_written = false;
    if (!open_folder(j, t))
        return;
    if (user_folder_write(t->file, t->text, &err))
        str_replace(&t->unwritten, str_from(err.text));
    else
        t->is_written = true;
}

/* ---- the copies ---- */

/* NULL if there are none. */
static const struct node *read_copies(const struct jwts *j, struct arena *a)
{
    struct node *copies = NULL;
    struct err absent;
    struct buf text;

    buf_init(&text, COPIES_BYTES);
    if (file_read(j->copies_file, &text, &absent) ||
        json_read(arena_str(a, buf_str(&text)), a, &copies, &absent))
        copies = NULL;
    buf_done(&text);
    return copies;
}

static void write_copies(struct jwts *j)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    const struct map_entry *e;
    struct err err;

    buf_init(&text, COPIES_BYTES);
    json_object(&w, NULL);
    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        json_key(&w, e->key);
        json_str(&w, NULL, ((const struct token *)e->value)->text);
    }
    json_end(&w);
    if (file_write(j->copies_file, buf_str(&text), 0600, &err)) {
        log_warn("after a boot, the JWTs need a server: %s", err.text);
        (void)unlink(j->copies_file); /* it may have a token that was refused */
    }
    j->has_old_copies = false;
    buf_done(&text);
}

/* ---- the services ---- */

static const char *file_of(const struct jwts *j, const struct local_service *s,
                           const struct label *jwt, struct arena *a)
{
    return arena_printf(a, "%s/%.*s.jwt", user_folder_path(j->dir, s, a), STR_ARG(jwt->key)).p;
}

/* The token must be that of this identity and audience: `s` may be newer than the list. */
static struct token *find(const struct jwts *j, const struct local_service *s,
                          const struct label *jwt)
{
    struct token *t;
    struct arena a;

    arena_init(&a);
    t = map_get(&j->tokens, str_from(file_of(j, s, jwt, &a)));
    arena_done(&a);
    return t && str_eq(t->identity, s->identity) && str_eq(t->audience, jwt->value) ? t : NULL;
}

static struct token *add(struct jwts *j, const struct local_service *s, const struct label *jwt)
{
    struct token *t = MEM_NEW(struct token);
    struct arena *a = &t->arena;

    arena_init(a);
    t->ns = arena_str(a, s->ns);
    t->service = arena_str(a, s->name);
    t->account = arena_str(a, s->account);
    t->identity = arena_str(a, s->identity);
    t->name = arena_str(a, jwt->key);
    t->audience = arena_str(a, jwt->value);
    t->folder = user_folder_path(j->dir, s, a);
    t->file = file_of(j, s, jwt, a);
    t->user = s->calls.user;
    token_free(map_put(&j->tokens, str_from(t->file), t));
    return t;
}

static bool is_wanted_file(void *arg, const char *file)
{
    const struct token *t = map_get(&((const struct jwts *)arg)->tokens, str_from(file));

    return t && t->is_wanted;
}

static bool wants_folder(const struct local_service *s)
{
    return s->jwts.count > 0;
}

static void follow_service(struct jwts *j, const struct local_service *s)
{
    const struct node *copies = NULL;
    const char *folder = NULL;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < s->jwts.count; i++) {
        struct token *t = find(j, s, &s->jwts.items[i]);

        if (!t) {
            copies = copies ? copies : read_copies(j, &a);
            t = add(j, s, &s->jwts.items[i]);
            load(j, t, copies);
        }
        if (t->user != s->calls.user) {
            t->user = s->calls.user;
            t->is_written = false;
        }
        save(j, t);
        t->is_wanted = true;
        folder = t->folder;
    }
    if (folder)
        user_folder_clear(folder, is_wanted_file, j);
    arena_done(&a);
}

/* Bring the list and the folders up to the services that the server has not refused. */
static void follow(struct jwts *j)
{
    const struct self *self = &j->agent->self;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&j->tokens, &i));)
        ((struct token *)e->value)->is_wanted = false;
    for (size_t i = 0; i < self->service_count; i++) {
        if (user_folder_has_user(&self->services[i]))
            follow_service(j, &self->services[i]);
    }
    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        if (((const struct token *)e->value)->is_wanted)
            continue;
        token_free(map_del(&j->tokens, e->key));
        j->has_old_copies = true;
    }
    user_folders_prune(j->dir, self, wants_folder);
}

/* ---- asking ---- */

/* The time until the token is to be requested; 0 or less: it is due. After the wall clock was set
 * back, its age is not known. */
static int64_t wait_ms(const struct jwts *j, const struct token *t)
{
    const int64_t rest_ms = t->rest_until_ms - loop_now_ms(j->agent->loop);

    if (t->text.n == 0 || age_ms(j, t) < 0)
        return rest_ms;
    return MAX(rest_ms, t->renew_after_ms - age_ms(j, t));
}

/* What a failed request means for the token that the service has. */
enum verdict { KEEP, KEEP_WHILE_VALID, DISCARD };

static void note_failure(struct jwts *j, struct token *t, enum verdict verdict, struct str why)
{
    why = str_sub(why, 0, REASON_BYTES);
    /* The first failure is expected at a start. */
    if (t->retry_ms == LIFETIME_RETRY_MIN_MS || (t->retry_ms && !str_eq(why, t->failure)))
        log_warn("no new JWT for service %.*s, trying again: %.*s", STR_ARG(t->service),
                 STR_ARG(why));
    str_replace(&t->failure, why);
    if (verdict == DISCARD || (verdict == KEEP_WHILE_VALID && !is_valid(j, t)))
        discard(j, t);
    t->retry_ms = lifetime_retry_ms(t->retry_ms, RETRY_MAX_MS);
    t->rest_until_ms = loop_now_ms(j->agent->loop) + t->retry_ms;
}

static void fail_all(struct jwts *j, enum verdict verdict, struct str why)
{
    const uint64_t spread = random_u64();
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        struct token *t = e->value;

        if (!t->asked)
            continue;
        t->asked = 0;
        note_failure(j, t, verdict, why);
        t->rest_until_ms += (int64_t)(spread % (uint64_t)(t->retry_ms / 2 + 1));
    }
}

/* Tokens of one answer get the same spread, so that they are renewed in one request again. */
static void take_items(struct jwts *j, const struct node *list)
{
    const uint64_t spread = random_u64();
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        struct token *t = e->value;
        const struct node *item = t->asked ? node_at(list, t->asked - 1) : NULL;

        if (!item)
            continue;
        t->asked = 0;
        if (node_text(item, "problem").n) {
            note_failure(j, t, node_is_true(item, "refused") ? DISCARD : KEEP,
                         node_text(item, "problem"));
        } else if (!adopt(j, t, node_text(item, "token"), true, spread)) {
            note_failure(j, t, KEEP, STR("the server has sent another token than was requested"));
        } else {
            j->has_old_copies = true;
            t->retry_ms = 0;
            t->rest_until_ms = loop_now_ms(j->agent->loop) + LIFETIME_RETRY_MIN_MS;
            str_replace(&t->failure, STR_NONE);
        }
    }
}

static void take_answer(struct jwts *j, const struct fetch_answer *answer, struct arena *a)
{
    const struct node *list = NULL;
    struct str why = STR_NONE;
    struct node *root;
    struct err unreadable;

    if (json_read(answer->body, a, &root, &unreadable) == 0) {
        list = node_get(root, STR("jwts"));
        why = node_text(root, "detail");
    }
    if (why.n == 0)
        why = arena_printf(a, "the server's answer, with status %u, has no token", answer->status);
    if (answer->status == 200 && list && list->kind == NODE_LIST)
        take_items(j, list);
    if (answer->status == 401 || answer->status == 403)
        fail_all(j, DISCARD, why);
    else
        fail_all(j, answer->status == 409 ? KEEP_WHILE_VALID : KEEP, why);
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct jwts *j = arg;
    struct arena a;

    j->fetch = NULL;
    arena_init(&a);
    if (err)
        fail_all(j, KEEP, str_from(uplink_cause(j->agent->uplink, err)));
    else
        take_answer(j, answer, &a);
    arena_done(&a);
    task_wake(&j->task, NOTE_TIMER);
}

static void ask(struct jwts *j)
{
    struct uplink *u = j->agent->uplink;
    const struct map_entry *e;
    struct json_writer w;
    struct buf body;
    size_t count = 0;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_array(&w, "requests");
    for (size_t i = 0; count < SERVICE_JWT_REQUESTS_MAX && (e = map_each(&j->tokens, &i));) {
        struct token *t = e->value;

        if (wait_ms(j, t) > 0)
            continue;
        t->asked = ++count;
        json_object(&w, NULL);
        json_str(&w, "namespace", t->ns);
        json_str(&w, "service", t->service);
        json_str(&w, "account", t->account);
        json_str(&w, "audience", t->audience);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    if (count && u)
        j->fetch = u->call(u, true, "POST", "/v1/agent/jwts", buf_str(&body), on_answer, j);
    if (!j->fetch)
        fail_all(j, KEEP, STR("no address of a server is known"));
    buf_done(&body);
}

/* ---- the problem ---- */

/* Say what is wrong with the token, if an operator has to know; else return an empty text. */
static struct str describe_fault(const struct jwts *j, const struct token *t, struct arena *a)
{
    const char *state = "is past half of its lifetime";

    if (t->unwritten.n)
        return arena_printf(a, "cannot be written: %.*s", STR_ARG(t->unwritten));
    if (t->failure.n == 0)
        return STR_NONE;
    if (t->text.n ? age_ms(j, t) < t->life_ms / 2 : t->retry_ms < REPORT_MS)
        return STR_NONE;
    if (!is_valid(j, t))
        state = t->text.n ? "has expired" : "is missing";
    return arena_printf(a, "%s: %.*s", state, STR_ARG(t->failure));
}

static void report(struct jwts *j)
{
    struct str first = STR_NONE;
    const struct map_entry *e;
    size_t count = 0;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        const struct token *t = e->value;
        struct str fault = describe_fault(j, t, &a);

        if (fault.n && count++ == 0)
            first = arena_printf(&a, "jwt.%.*s of the service %.*s %.*s", STR_ARG(t->name),
                                 STR_ARG(t->service), STR_ARG(fault));
    }
    if (count == 0)
        problem_clear(&j->problem);
    else
        problem_raise(&j->problem, PROBLEM_JWT_MISSING, "%s%.*s",
                      count > 1 ? arena_printf(&a, "%zu JWTs are not renewed; ", count).p : "",
                      STR_ARG(first));
    arena_done(&a);
}

static void run(struct task *task, unsigned notes)
{
    struct jwts *j = CONTAINER(task, struct jwts, task);
    const struct map_entry *e;
    int64_t next_ms = LOOK_MS;

    if (notes & NOTE_FOLLOW)
        follow(j);
    if (!j->fetch && j->tokens.count)
        ask(j);
    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        save(j, e->value);
        if (!j->fetch) /* else its answer wakes this task */
            next_ms = MIN(next_ms, MAX(wait_ms(j, e->value), 1));
    }
    if (j->has_old_copies)
        write_copies(j);
    report(j);
    if (j->tokens.count)
        timer_in(&j->timer, next_ms);
}

/* ---- the keys ---- */

static bool lists_key(const struct node *keys, struct str id)
{
    for (const struct node *key = keys->first; key; key = key->next) {
        if (str_eq(node_text(key, "kid"), id))
            return true;
    }
    return false;
}

static void store_keys(struct jwts *j, const struct node *keys)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct err err;

    buf_init(&text, JWK_SET_BYTES_MAX);
    json_object(&w, NULL);
    json_node(&w, "keys", keys);
    json_end(&w);
    if (!text.failed && !str_eq(buf_str(&text), j->keys)) {
        str_replace(&j->keys, buf_str(&text));
        if (file_write(j->keys_file, j->keys, 0644, &err))
            log_warn("after a restart, the keys for JWTs need a server: %s", err.text);
        agent_notify(j->agent, AGENT_CERTS_CHANGED);
    }
    buf_done(&text);
}

/* A server that can sign has just been reached, so pauses after failures end too. */
void jwts_take_keys(struct jwts *j, const struct node *msg)
{
    const struct node *keys = node_get(msg, STR("keys"));
    const struct str issuer = node_text(msg, "issuer");
    const int64_t soon_ms = loop_now_ms(j->agent->loop) + (int64_t)(random_u64() % 1000);
    const struct map_entry *e;

    if (!keys)
        return;
    store_keys(j, keys);
    for (size_t i = 0; (e = map_each(&j->tokens, &i));) {
        struct token *t = e->value;

        if (t->text.n && (!lists_key(keys, t->key_id) || (issuer.n && !str_eq(issuer, t->issuer))))
            t->renew_after_ms = 0;
        if (wait_ms(j, t) <= 0 || t->retry_ms)
            t->rest_until_ms = soon_ms;
    }
    task_wake(&j->task, NOTE_TIMER);
}

static void load_keys(struct jwts *j)
{
    struct err absent;
    struct buf text;

    buf_init(&text, JWK_SET_BYTES_MAX);
    if (file_read(j->keys_file, &text, &absent) == 0)
        str_replace(&j->keys, buf_str(&text));
    buf_done(&text);
}

/* ---- interface ---- */

struct jwts *jwts_new(struct agent_state *a)
{
    struct jwts *j = MEM_NEW(struct jwts);

    j->agent = a;
    arena_init(&j->arena);
    j->dir = user_folder_beside(a->settings.socket_path, JWTS_FOLDER, &j->arena);
    j->keys_file = /* after another join, the keys may be those of another mesh */
        arena_printf(&j->arena, "%s/jwks-%s.json", a->settings.state_dir, a->member.host_id).p;
    j->copies_file =
        arena_printf(&j->arena, "%s/jwts-%s.json", a->settings.state_dir, a->member.host_id).p;
    map_init(&j->tokens);
    task_init(&j->task, a->loop, run);
    timer_init(&j->timer, &j->task, NOTE_TIMER);
    load_keys(j);
    follow(j); /* the folders and files exist when the agent is ready */
    task_wake(&j->task, NOTE_TIMER);
    return j;
}

void jwts_free(struct jwts *j)
{
    const struct map_entry *e;

    if (!j)
        return;
    if (j->fetch)
        fetch_cancel(j->fetch);
    timer_stop(&j->timer);
    task_forget(&j->task);
    for (size_t i = 0; (e = map_each(&j->tokens, &i));)
        token_free(e->value);
    map_done(&j->tokens);
    problem_clear(&j->problem);
    str_free(j->keys);
    arena_done(&j->arena);
    mem_free(j);
}

void jwts_follow(struct jwts *j)
{
    if (j)
        task_wake(&j->task, NOTE_FOLLOW);
}

struct str jwts_token(const struct jwts *j, const struct local_service *s, const struct label *jwt)
{
    const struct token *t = find(j, s, jwt);

    return t && is_valid(j, t) ? t->text : STR_NONE;
}

struct str jwts_keys(const struct jwts *j)
{
    return j->keys;
}
