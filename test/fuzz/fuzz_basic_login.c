/* The input is used as the value of Authorization, and as the "user:password" in one. Only the
 * right login passes, also when the verdict is remembered. */
#include "test/fuzz/fuzz.h"

#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "proxy/auth/passwords.h"

#define LOGIN   "alice:open sesame"
#define ENCODED "YWxpY2U6b3BlbiBzZXNhbW" /* as far as all encodings of it agree */

static void on_verdict(struct task *t, unsigned notes)
{
    (void)t; /* is_right() polls */
    (void)notes;
}

static bool is_right(struct str header)
{
    static struct password_user users[] = {
        {.name = STR_INIT("alice"),
         .hash = STR_INIT("$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy")},
        {.name = STR_INIT("bob"), /* no password is known for this hash */
         .hash = STR_INIT("$2a$04$ABCDEFGHIJKLMNOPQRSTUu0000000000000000000000000000000")}};
    static const struct authorizer staff = {.users = users, .user_count = COUNT(users)};
    static struct task task;
    struct password_check c = {
        .authorizer = &staff, .header = header, .client.family = 4, .task = &task, .note = 1};
    struct err err;

    if (!task.loop)
        task_init(&task, loop_new(&err), on_verdict);
    c.loop = task.loop;
    loop_advance(c.loop, LIMIT_PASSWORD_PAUSE_MS);
    loop_turn(c.loop, 0);
    while (password_check_step(&c) == PASSWORD_PENDING)
        loop_turn(c.loop, 100);
    CHECK(c.verdict != PASSWORD_BUSY);
    return c.verdict == PASSWORD_RIGHT;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct buf header;
    size_t at;

    if (is_right(text))
        CHECK(str_starts_nocase(text, STR("basic ")) && str_find(text, STR(ENCODED), &at));
    buf_init(&header, SIZE_MAX);
    buf_adds(&header, "Basic ");
    base64_encode(&header, text);
    for (int i = 0; i < 2; i++)
        CHECK_INT(is_right(buf_str(&header)), str_eq(text, STR(LOGIN)));
    buf_done(&header);
    return 0;
}
