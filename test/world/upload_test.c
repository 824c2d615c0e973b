/* Stories of requests that are answered before they are complete. See world.h and party.h. */
#include "test/world/party.h"

#define H2_BODY_BYTES 60000u /* within a window */

enum framing { BY_LENGTH, BY_LENGTH_AFTER_100, BY_CHUNKS, FRAMINGS };

struct refusal {
    bool caller2, app2;
    enum framing framing;
    int status;
    bool says_close;
    size_t bytes; /* of the body; the first of them comes before the response */
};

/* The head and one byte. */
static void begin_upload(struct party *caller, const struct refusal *r)
{
    const char *expect = r->framing == BY_LENGTH_AFTER_100 ? "expect: 100-continue" : "x-plain: 1";
    char text[256], length[64] = "transfer-encoding: chunked";

    if (r->framing != BY_CHUNKS)
        snprintf(length, sizeof(length), "content-length: %zu", r->bytes);
    if (caller->is_h2) {
        caller->id = 1;
        snprintf(text, sizeof(text),
                 ":method: POST|:scheme: http|:path: /upload|:authority: svc.test|%s|%s", expect,
                 r->framing == BY_CHUNKS ? "x-plain: 2" : length);
        party_head(caller, 1, false, text);
        party_data(caller, 1, "x", 1, false);
        return;
    }
    snprintf(text, sizeof(text), "POST /upload HTTP/1.1\r\nHost: svc.test\r\n%s\r\n%s\r\n\r\n",
             expect, length);
    say(caller->e, text);
    if (r->framing == BY_LENGTH_AFTER_100)
        hear(caller->e, "HTTP/1.1 100 Continue\r\n\r\n");
    say(caller->e, r->framing == BY_CHUNKS ? "1\r\nx\r\n" : "x");
}

static void finish_upload(struct party *caller, const struct refusal *r, const char *body)
{
    char line[32];

    if (caller->is_h2) {
        party_data(caller, 1, body, r->bytes - 1, true);
        return;
    }
    snprintf(line, sizeof(line), "%zx\r\n", r->bytes - 1);
    if (r->framing == BY_CHUNKS)
        say(caller->e, line);
    say_bytes(caller->e, body, r->bytes - 1);
    if (r->framing == BY_CHUNKS)
        say(caller->e, "\r\n0\r\n\r\n");
}

/* An application of HTTP/1.1 reads no more, and stays. */
static void refuse(struct party *app, const struct refusal *r)
{
    char text[128];

    if (app->is_h2) {
        app->id = 1;
        (void)expect_frame(app, H2_HEADERS, 1, 0);
        party_answer(app, 1, r->status, "no", 2);
        if (r->says_close)
            party_frame32(app, H2_RST, 1, NGHTTP2_NO_ERROR);
        return;
    }
    hear(app->e, "POST /upload ");
    app->e->deaf = true;
    snprintf(text, sizeof(text), "HTTP/1.1 %d X\r\nContent-Length: 2\r\n%s\r\nno", r->status,
             r->says_close ? "Connection: close\r\n" : "");
    say(app->e, text);
}

static void hear_refusal(struct party *caller, const struct refusal *r)
{
    if (!caller->is_h2) {
        hear_answer(caller->e, r->status, "no");
        return;
    }
    (void)UNTIL(caller->w, (party_read(caller), stream_ended(caller, 1)), PATIENCE, 1);
    check_body(caller, 1, "no", 2);
}

/* The next POST comes on the same connection if the caller has been told that it may. */
static void tell_refusal(struct world *w, const struct refusal *r)
{
    const char *body = bulk_text(w, r->bytes);
    struct party *caller, *app;

    app_speaks(w, r->app2);
    caller = party_call(w, r->caller2);
    begin_upload(caller, r);
    app = party_meet(w, r->app2);
    refuse(app, r);
    hear_refusal(caller, r);
    finish_upload(caller, r, body);
    settle(w);
    if (!r->caller2 && memmem(caller->e->in, caller->e->in_n, "connection: close", 17))
        caller = party_call(w, false);
    party_ask(caller, "POST", "/order", "{}", 2);
    if (!r->app2)
        app = party_meet(w, false);
    party_hear_request(app, "POST", "/order", "{}", 2);
    party_answer(app, app->id, 200, "ordered", 7);
    party_hear_answer(caller, caller->id, 200, "ordered", 7);
}

static struct refusal next_refusal;

static void tell_next_refusal(struct world *w)
{
    tell_refusal(w, &next_refusal);
}

/* Every combination is told once in each shape, with timing by a seed for every other one. */
static void an_early_response_leaves_the_next_call_alone(void **state)
{
    static const int statuses[] = {200, 307, 413};
    static const size_t sizes[] = {10, H2_BODY_BYTES, 700000};
    const unsigned count = 2 * 2 * 2 * FRAMINGS * COUNT(sizes);

    (void)state; /* cmocka's */
    signal(SIGPIPE, SIG_IGN);
    for (unsigned i = 0; i < count; i++) {
        for (enum world_shape shape = 0; shape < SHAPES; shape++) {
            next_refusal = (struct refusal){.caller2 = i & 1,
                                            .app2 = i & 2,
                                            .says_close = i & 4,
                                            .framing = i / 8 % FRAMINGS,
                                            .bytes = sizes[i / 8 / FRAMINGS],
                                            .status = statuses[(i + shape) % COUNT(statuses)]};
            if (next_refusal.caller2 && next_refusal.bytes > H2_BODY_BYTES)
                continue;
            tell(__func__, tell_next_refusal, 0, shape,
                 (i / 8 + shape) % 2 ? CHAOS_SEEDED : CHAOS_NONE, i + 1);
        }
    }
}

__attribute__((constructor)) static void add_refusals(void)
{
    test_list[test_count++] = (struct CMUnitTest)cmocka_unit_test_setup_teardown(
        an_early_response_leaves_the_next_call_alone, story_setup, story_teardown);
}

/* The whole upload is in buffers when the application answers, so no agent sees it as early. */
STORY(a_large_upload_that_is_refused_may_be_unread, EVERYWHERE)
{
    size_t n = w->mode == CHAOS_DRIPPED ? 0 : 2 * LIMIT_STREAM_HIGH;
    struct end *caller = call(w), *app;

    if (n == 0)
        return; /* it would take minutes */
    ask_with(caller, "POST", "/upload", bulk_text(w, n), n);
    app = meet(w);
    later(w, 100);
    answer_text(app, 401, "");
    hear_answer(caller, 401, "");
    caller = call(w);
    ask_with(caller, "POST", "/order", "{}", 2);
    hear_request(meet(w), "POST /order ", "{}", 2);
}

STORY(an_upload_that_is_accepted_early_arrives_whole, EVERYWHERE)
{
    size_t n = w->mode == CHAOS_NONE || w->mode == CHAOS_COALESCED ? 6u << 20 : w->bulk;
    const char *body = bulk_text(w, n);
    struct end *caller = call(w), *app;

    ask_with(caller, "POST", "/upload", body, n);
    end_saying(caller);
    app = meet(w);
    hear(app, "\r\n\r\n");
    app->deaf = true;
    answer_text(app, 202, "");
    hear_answer(caller, 202, "");
    later(w, 500);
    app->deaf = false;
    hear_bytes(app, n);
    EXPECT(w, memcmp(app->in + app->at - n, body, n) == 0);
}

/* `bytes` have reached the application, which loses its connection. */
static struct end *lose_upload(struct world *w, const char *body, size_t bytes)
{
    struct end *caller, *app;

    w->rules.retry = (struct retry_policy){.attempts = 1, .on = RETRY_5XX, .backoff_base_ms = 1};
    apply_rules(w);
    caller = call(w);
    ask_with(caller, "POST", "/", body, bytes);
    app = meet(w);
    hear_request(app, "POST / ", body, bytes);
    slam(app);
    return caller;
}

STORY(a_body_up_to_the_limit_is_sent_again, EVERYWHERE)
{
    size_t n = w->mode == CHAOS_NONE ? LIMIT_REPLAY_BYTES : w->bulk;
    const char *body = bulk_text(w, n);
    struct end *caller = lose_upload(w, body, n), *app = meet(w);

    hear_request(app, "POST / ", body, n);
    answer_text(app, 200, "second time");
    hear_answer(caller, 200, "second time");
}

STORY(a_body_beyond_the_limit_is_not_kept, IN_PLAIN)
{
    size_t n = LIMIT_REPLAY_BYTES + 1;

    if (w->mode == CHAOS_NONE)
        hear_answer(lose_upload(w, bulk_text(w, n), n), 503, NULL);
}

STORY(a_large_body_is_not_kept_while_memory_is_short, IN_PLAIN)
{
    static struct budget small;
    size_t n = 1u << 20;

    if (w->mode != CHAOS_NONE)
        return;
    budget_init(&small, NULL);
    small.limit = 7 * n;
    budget_enter(&small);
    hear_answer(lose_upload(w, bulk_text(w, n), n), 503, NULL);
    budget_leave(&small);
}
