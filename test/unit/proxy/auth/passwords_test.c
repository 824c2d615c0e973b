/* Passwords at a gateway, and the bounds of their checks. */
#include "test/unit/fixtures/gateway_world.h"

#include "mesh/os/problems.h"
#include "proxy/auth/passwords.h"

#define SESAME "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy"
#define OTHER  "$2a$04$ABCDEFGHIJKLMNOPQRSTUu0oaRh4fcm39TtBe.aTiD35H2Xb1LuRi"

#define ALICE         "{name: alice, passwordHash: '" SESAME "'}"
#define BOB           "{name: bob, passwordHash: '" OTHER "'}"
#define ALICE_CHANGED "{name: alice, passwordHash: '" OTHER "'}"
#define USERS(list)   DOCUMENT("weft", "Credential", "staff", "{users: [" list "]}")
#define ASKS                                                                                       \
    ALL_TO_WEB POLICY("{action: CUSTOM, provider: {credentialName: staff}, rules: [{to: "          \
                      "[{operation: {notPaths: [/open]}}]}]}")

#define RIGHT     "Basic YWxpY2U6b3BlbiBzZXNhbWU=" /* alice:open sesame */
#define WRONG     "Basic YWxpY2U6Z3Vlc3M="         /* alice:guess */
#define STRANGER  "Basic ZXZlOm9wZW4gc2VzYW1l"     /* eve:open sesame */
#define AS(login) "Authorization: " login "\r\n"

static struct gateway_world g;

TEST(a_site_needs_the_password_of_a_user)
{
    static const char *const refused[] = {"",
                                          AS("Bearer YWxpY2U6b3BlbiBzZXNhbWU="),
                                          AS("Basic"),
                                          AS("Basic !!!!"),
                                          AS("Basic YWxpY2U="),
                                          AS("Basic YWxpY2U6"),
                                          AS(RIGHT) AS(WRONG),
                                          AS(WRONG)};

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ASKS USERS(ALICE ", " BOB));
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 200);
    CHECK_INT(gateway_get(&g, "/", AS("basic Ym9iOnDDpHNzOndvcmQ=")), 200);
    CHECK_INT(gateway_get(&g, "/open", ""), 200);
    for (size_t i = 0; i < COUNT(refused); i++) {
        CHECK_INT(gateway_get(&g, "/", refused[i]), 401);
        CHECK_TEXT(field_in(g.reply.text, "www-authenticate"),
                   "Basic realm=\"staff\", charset=\"UTF-8\"");
    }
    CHECK_INT(atomic_load(&g.instances[0].requests), 3);
    gateway_stop(&g);
}

TEST(an_unknown_user_cannot_borrow_a_password)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ASKS USERS(ALICE));
    CHECK_INT(gateway_get(&g, "/", AS(STRANGER)), 401);
    /* Nor can a former user, whose password is remembered. */
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 200);
    gateway_apply(&g, ASKS USERS("{name: carol, passwordHash: '" SESAME "'}"));
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 401);
    gateway_stop(&g);
}

TEST(a_changed_password_ends_the_old_one_and_its_open_requests)
{
    static const char held[] = "GET /hold HTTP/1.1\r\nHost: a\r\n" AS(RIGHT) "\r\n";
    int fd;

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ASKS USERS(ALICE));
    fd = dial(g.port);
    CHECK(put_all(fd, held, strlen(held)));
    origin_holds(&g.instances[0], 1);
    gateway_apply(&g, ASKS USERS(ALICE ", " BOB));
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 200);
    CHECK_INT(recv(fd, &(char){0}, 1, MSG_DONTWAIT | MSG_PEEK), -1);
    gateway_apply(&g, ASKS USERS(ALICE_CHANGED));
    message_free(&g.reply);
    CHECK_INT(ask(fd, "", &g.reply), 401);
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 401);
    close(fd);
    gateway_stop(&g);
}

TEST(without_its_credential_a_site_is_closed)
{
    struct problems p = {0};

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ASKS);
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 403);
    problems_add_raised(&p);
    CHECK_INT(p.problems.count, 1);
    CHECK_STR(p.problems.codes[0], "passwords-missing");
    problems_done(&p);
    gateway_stop(&g);
}

TEST(the_name_of_a_provider_reaches_no_credential)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB USERS(ALICE) POLICY("{action: CUSTOM, provider: {name: "
                                                     "'Credential default/staff'}, rules: [{}]}"));
    CHECK_INT(gateway_get(&g, "/", AS(RIGHT)), 403);
    gateway_stop(&g);
}

/* ---- bounds, on a loop whose clock stands still ---- */

struct checker {
    struct loop *loop;
    struct task task;
    struct password_user user;
    struct authorizer authorizer;
};

static void ignore(struct task *t, unsigned notes)
{
    (void)t;
    (void)notes;
}

static void checker_start(struct checker *k)
{
    struct err err;

    k->loop = loop_new(&err);
    task_init(&k->task, k->loop, ignore);
    k->user = (struct password_user){STR("alice"), STR(SESAME)};
    k->authorizer = (struct authorizer){.users = &k->user, .user_count = 1};
    loop_advance(k->loop, 100 * LIMIT_PASSWORD_PAUSE_MS); /* past the pauses of other tests */
    loop_turn(k->loop, 0);
}

static void checker_stop(struct checker *k)
{
    task_forget(&k->task);
    loop_free(k->loop);
}

/* Check a login from an address, and wait for the verdict if the check can begin. */
static enum password_verdict check(struct checker *k, const char *login, const char *client)
{
    struct password_check c = {.authorizer = &k->authorizer,
                               .header = str_from(login),
                               .loop = k->loop,
                               .task = &k->task,
                               .note = 1};

    CHECK(addr_parse_ip(str_from(client), &c.client));
    for (int i = 0; password_check_step(&c) == PASSWORD_PENDING; i++) {
        CHECK(i < PATIENCE_MS);
        loop_turn(k->loop, 0);
        nap_ms(1);
    }
    return c.verdict;
}

/* Check a wrong password that has not been tried before. */
static enum password_verdict guess(struct checker *k, const char *client)
{
    static unsigned count;
    enum password_verdict verdict;
    struct buf header;
    char login[32];

    snprintf(login, sizeof(login), "alice:guess%u", count++);
    buf_init(&header, 128);
    buf_adds(&header, "Basic ");
    base64_encode(&header, str_from(login));
    verdict = check(k, buf_cstr(&header), client);
    buf_done(&header);
    return verdict;
}

TEST(guesses_are_bounded_and_do_not_delay_known_passwords)
{
    struct checker k;
    char client[32];

    checker_start(&k);
    CHECK_INT(check(&k, RIGHT, "192.0.2.1"), PASSWORD_RIGHT);
    CHECK_INT(guess(&k, "192.0.2.1"), PASSWORD_WRONG);
    CHECK_INT(guess(&k, "192.0.2.1"), PASSWORD_BUSY);
    CHECK_INT(guess(&k, "2001:db8::1"), PASSWORD_WRONG);
    CHECK_INT(guess(&k, "2001:db8::2"), PASSWORD_BUSY);
    for (unsigned i = 2; i <= LIMIT_PASSWORD_CHECKS; i++) {
        snprintf(client, sizeof(client), "192.0.2.%u", i);
        CHECK_INT(guess(&k, client), i < LIMIT_PASSWORD_CHECKS ? PASSWORD_WRONG : PASSWORD_BUSY);
    }
    CHECK_INT(check(&k, RIGHT, "192.0.2.1"), PASSWORD_RIGHT);
    loop_advance(k.loop, LIMIT_PASSWORD_PAUSE_MS);
    loop_turn(k.loop, 0);
    CHECK_INT(guess(&k, "192.0.2.1"), PASSWORD_WRONG);
    checker_stop(&k);
}

TEST(a_wrong_password_that_is_repeated_takes_no_turn)
{
    struct checker k;

    checker_start(&k);
    loop_advance(k.loop, 10 * LIMIT_PASSWORD_PAUSE_MS);
    loop_turn(k.loop, 0);
    for (int i = 0; i < 3; i++)
        CHECK_INT(check(&k, WRONG, "198.51.100.1"), PASSWORD_WRONG);
    checker_stop(&k);
}
