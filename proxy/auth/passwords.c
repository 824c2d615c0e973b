#include "proxy/auth/passwords.h"

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/os/offload.h"
#include "pki/key.h"
#include "pki/password.h"

/* Limit (Tokens): Size of the user's name and password in a request.
 * If exceeded: The login is refused. */
#define LOGIN_BYTES_MAX 512u
#define KNOWN_SETS      256u
#define KNOWN_WAYS      8u

/* The check that one client address may have. */
struct place {
    struct addr client;
    bool is_running;
    int64_t paused_until_ms; /* after a password that was not right */
};

struct password_job {
    struct place *place;
    struct str password, hash; /* owned */
    uint8_t digest[HASH_BYTES];
    bool is_user; /* false: the hash is another user's, and only takes the same time */
    bool is_right;
    atomic_bool is_cancelled;
};

static pthread_mutex_t hashing = PTHREAD_MUTEX_INITIALIZER; /* held while a hash is computed */
static pthread_once_t has_key = PTHREAD_ONCE_INIT;
static char digest_key[HASH_BYTES];

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* of what follows */
static struct place places[LIMIT_PASSWORD_CHECKS];
/* Wrong passwords have a table of their own, so that guesses displace no right one. */
static struct known {
    uint8_t sets[KNOWN_SETS][KNOWN_WAYS][HASH_BYTES]; /* the newest of a set first */
} known_right, known_wrong;

/* ---- passwords that were checked ---- */

static void make_key(void)
{
    random_bytes(digest_key, sizeof(digest_key));
}

/* The digest covers the hash, so a changed password ends the old one at once. */
static void make_digest(struct str hash, struct str login, uint8_t out[HASH_BYTES])
{
    uint8_t both[HASH_BYTES];

    (void)pthread_once(&has_key, make_key); /* it fails only for a wrong argument */
    hash_sha256_2(hash, login, both);
    hash_hmac((struct str){digest_key, sizeof(digest_key)},
              (struct str){(char *)both, sizeof(both)}, out);
}

static bool is_known(const struct known *known, const uint8_t digest[HASH_BYTES])
{
    bool is = false;

    pthread_mutex_lock(&lock);
    for (size_t i = 0; i < KNOWN_WAYS && !is; i++)
        is = hash_eq(known->sets[digest[0] % KNOWN_SETS][i], digest);
    pthread_mutex_unlock(&lock);
    return is;
}

static void remember(struct known *known, const uint8_t digest[HASH_BYTES])
{
    uint8_t(*set)[HASH_BYTES] = known->sets[digest[0] % KNOWN_SETS];

    pthread_mutex_lock(&lock);
    memmove(set + 1, set, (KNOWN_WAYS - 1) * sizeof(*set));
    memcpy(set[0], digest, HASH_BYTES);
    pthread_mutex_unlock(&lock);
}

/* ---- places ---- */

/* One party usually has a whole IPv6 network of 64 bits. */
static bool is_same_client(const struct addr *a, const struct addr *b)
{
    return a->family == b->family && memcmp(a->ip, b->ip, a->family == 4 ? 4 : 8) == 0;
}

/* Take a free place. Returns NULL if there is none, or if the client has one. */
static struct place *take_place(const struct addr *client, int64_t now_ms)
{
    struct place *found = NULL;
    bool has_one = false;

    pthread_mutex_lock(&lock);
    for (struct place *p = places; p < places + COUNT(places); p++) {
        if (p->is_running || p->paused_until_ms > now_ms)
            has_one |= is_same_client(&p->client, client);
        else
            found = p;
    }
    if (has_one)
        found = NULL;
    if (found)
        *found = (struct place){*client, true, now_ms + LIMIT_PASSWORD_PAUSE_MS};
    pthread_mutex_unlock(&lock);
    return found;
}

static void leave_place(struct password_job *j)
{
    if (!j->place)
        return;
    pthread_mutex_lock(&lock);
    j->place->is_running = false;
    if (j->is_right)
        j->place->paused_until_ms = 0;
    pthread_mutex_unlock(&lock);
    j->place = NULL;
}

/* ---- the thread ---- */

static void verify(void *data)
{
    struct password_job *j = data;
    bool is_checked, matches;

    pthread_mutex_lock(&hashing);
    is_checked = !j->is_cancelled;
    matches = is_checked && password_verify(j->password, j->hash);
    pthread_mutex_unlock(&hashing);
    j->is_right = matches && j->is_user;
    if (j->is_right)
        remember(&known_right, j->digest);
    else if (is_checked && !matches)
        remember(&known_wrong, j->digest);
    leave_place(j);
}

static void release(void *data)
{
    struct password_job *j = data;

    leave_place(j); /* if no thread could be started */
    key_wipe((void *)(uintptr_t)j->password.p, j->password.n);
    str_free(j->password);
    str_free(j->hash);
    mem_free(j);
}

static void on_done(void *owner, void *data, const struct err *failure)
{
    const struct password_job *j = data;
    struct password_check *c = owner;

    c->job = NULL;
    c->offload = NULL;
    if (failure)
        c->verdict = PASSWORD_BUSY;
    else
        c->verdict = j->is_right ? PASSWORD_RIGHT : PASSWORD_WRONG;
    task_wake(c->task, c->note);
}

/* ---- a request ---- */

static const struct password_user *find_user(const struct authorizer *a, struct str name)
{
    for (size_t i = 0; i < a->user_count; i++) {
        if (str_eq(a->users[i].name, name))
            return &a->users[i];
    }
    return NULL;
}

static enum password_verdict check_login(struct password_check *c, struct str login)
{
    struct offload_job work = {STR_INIT("the check of a password"), NULL, verify, release};
    struct str password = login, name, hash;
    const struct password_user *user;
    uint8_t digest[HASH_BYTES];
    struct place *place;

    if (!str_cut(&password, ':', &name) || password.n == 0)
        return PASSWORD_WRONG;
    user = find_user(c->authorizer, name);
    hash = user ? user->hash : c->authorizer->users[0].hash;
    make_digest(hash, login, digest);
    if (is_known(&known_right, digest) && user)
        return PASSWORD_RIGHT;
    if (is_known(&known_wrong, digest))
        return PASSWORD_WRONG;
    place = take_place(&c->client, loop_now_ms(c->loop));
    if (!place)
        return PASSWORD_BUSY;
    work.data = c->job = MEM_NEW(struct password_job);
    c->job->place = place;
    c->job->password = str_copy(password);
    c->job->hash = str_copy(hash);
    c->job->is_user = user != NULL;
    memcpy(c->job->digest, digest, sizeof(digest));
    c->offload = offload_start(c->loop, &work, 0, on_done, c);
    return PASSWORD_PENDING;
}

enum password_verdict password_check_step(struct password_check *c)
{
    struct str encoded = c->header, scheme;
    struct secret login;

    if (c->verdict != PASSWORD_BUSY)
        return c->verdict;
    secret_init(&login, LOGIN_BYTES_MAX);
    if (str_cut(&encoded, ' ', &scheme) && str_eq_nocase(scheme, STR("basic")) &&
        base64_decode(str_trim(encoded), &login.buf))
        c->verdict = check_login(c, secret_str(&login));
    else
        c->verdict = PASSWORD_WRONG;
    secret_done(&login);
    return c->verdict;
}

void password_check_cancel(struct password_check *c)
{
    if (!c->job)
        return;
    c->job->is_cancelled = true;
    offload_cancel(c->offload);
    c->job = NULL;
    c->offload = NULL;
}
