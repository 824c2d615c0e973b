/* Stories of filters that wait: for a time, for an answer to a call of their own, for the body. See
 * world.h. */
#include "test/world/world.h"

#include "proxy/filter/table.h"

/* Each story has its own filter, which stands in the place of the rate limits. */
static const struct filter *filters[FILTER_KINDS];

static struct {
    int begun, resumed, ended;
    size_t body;
    enum outcome outcome; /* of the call */
} seen;

static void apply_filter(struct world *w, const struct filter *f, struct route_fault *fault)
{
    static struct limit any = {
        .bucket = STR_INIT("any"), .requests = 1, .burst = 1, .interval_ns = 1, .keys_max = 1};
    struct snapshot *s = world_snapshot(w, &w->caller, true, w->shape == SHAPE_PAIR);
    struct listener *l = s->listeners[0];

    memset(&seen, 0, sizeof(seen));
    memcpy(filters, filter_table, sizeof(filters));
    filters[FILTER_RATE_LIMIT] = f;
    w->caller.worker->proxy->filters = filters;
    l->limits = &any;
    l->limit_count = 1;
    l->http->vhosts[0]->routes[0].fault = fault;
    snapshot_seal(s, NULL);
    w->snapshots[w->snapshot_count++] = s;
    proxy_apply(w->caller.proxy, s);
    settle(w);
}

static enum filter_verdict refuse(struct filter_run *r, struct filter_answer *answer)
{
    filter_refusal(r, OUTCOME_RATE_LIMITED, 403, -1, answer);
    return FILTER_REPLY;
}

static void count_end(struct filter_run *r)
{
    (void)r;
    seen.ended++;
}

/* ---- for a time ---- */

static enum filter_verdict wait_200(struct filter_run *r, struct filter_answer *answer)
{
    (void)answer;
    seen.begun++;
    filter_wait(r, 200);
    return FILTER_PAUSE;
}

static enum filter_verdict pass(struct filter_run *r, struct filter_answer *answer)
{
    (void)r;
    (void)answer;
    seen.resumed++;
    return FILTER_CONTINUE;
}

static const struct filter patient = {
    .name = "patient", .begin = wait_200, .connection = wait_200, .resume = pass, .end = count_end};

STORY(a_filter_that_waits_is_resumed_by_its_own_event_alone, EVERYWHERE)
{
    struct end *caller, *app;

    apply_filter(w, &patient, NULL);
    caller = call(w);
    say(caller, "POST / HTTP/1.1\r\nHost: svc.test\r\nContent-Length: 4\r\n\r\n");
    EXPECT(w, UNTIL(w, seen.begun == 1, PATIENCE, 1));
    say(caller, "bo"); /* other events of the request */
    later(w, 50);
    say(caller, "dy");
    later(w, 50);
    EXPECT(w, seen.resumed == 0 && !unmet(w));
    later(w, 150);
    app = meet(w);
    hear_request(app, "POST / ", "body", 4);
    EXPECT(w, seen.begun == 1 && seen.resumed == 1);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    hang_up(caller);
    later(w, 10);
    EXPECT(w, seen.ended == 1);
}

STORY(two_filters_that_wait_do_so_one_after_the_other, EVERYWHERE)
{
    static struct route_fault slow = {.delay_ppm = 1000000, .delay_ms = 100, .grpc_status = -1};
    struct end *caller, *app;

    apply_filter(w, &patient, &slow);
    caller = call(w);
    ask(caller, "GET", "/");
    later(w, 50);
    EXPECT(w, seen.begun == 0);
    EXPECT(w, UNTIL(w, seen.begun == 1, PATIENCE, 1));
    later(w, 150); /* the delay's time is over, this one's is not */
    EXPECT(w, seen.resumed == 0);
    app = meet(w);
    EXPECT(w, seen.resumed == 1);
    hear_request(app, "GET / ", "", 0);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    hang_up(caller);
}

STORY(a_caller_may_leave_while_a_filter_waits, EVERYWHERE)
{
    struct end *caller;

    apply_filter(w, &patient, NULL);
    caller = call(w);
    ask(caller, "GET", "/");
    EXPECT(w, UNTIL(w, seen.begun == 1, PATIENCE, 1));
    slam(caller);
    EXPECT(w, UNTIL(w, seen.ended == 1, PATIENCE, 1));
    EXPECT(w, seen.resumed == 0 && !unmet(w));
}

/* ---- for a call ---- */

static enum filter_verdict ask_first(struct filter_run *r, struct filter_answer *answer)
{
    struct arena *a = r->chain->info->arena;
    struct bytes body;
    struct http_head h;
    struct call_options o = {.cluster = snapshot_cluster(r->chain->info->rules, STR(CLUSTER)),
                             .head = &h,
                             .body = &body,
                             .timeout_ms = 500,
                             .answer_max = 4,
                             .protocol = UPSTREAM_HTTP1,
                             .identity = r->chain->info->listener->identity};
    bool begun;

    seen.begun++;
    http_head_init(&h, a, true);
    h.method = STR("POST");
    h.path = STR("/check");
    h.scheme = STR("http");
    h.authority = STR("svc.test");
    h.framing = HTTP_BODY_LENGTH;
    h.content_length = 3;
    bytes_init(&body);
    bytes_append(&body, STR("who"));
    begun = filter_call(r, &o);
    bytes_done(&body);
    return begun ? FILTER_PAUSE : refuse(r, answer);
}

static enum filter_verdict obey(struct filter_run *r, struct filter_answer *answer)
{
    const struct proxy_call *c = r->call;

    seen.resumed++;
    seen.outcome = c->outcome;
    seen.body = c->answer.n;
    if (c->outcome == OUTCOME_ANSWERED && c->stream->in_head.status == 200)
        return FILTER_CONTINUE;
    return refuse(r, answer);
}

static const struct filter asking = {.name = "asking",
                                     .begin = ask_first,
                                     .connection = ask_first,
                                     .resume = obey,
                                     .end = count_end};

STORY(a_filter_asks_somebody_else_first, EVERYWHERE)
{
    struct end *caller, *judge, *app;

    use_up_renewals(w);
    apply_filter(w, &asking, NULL);
    caller = call(w);
    ask_with(caller, "POST", "/", "body", 4);
    judge = meet(w);
    hear_request(judge, "POST /check ", "who", 3);
    EXPECT(w, seen.resumed == 0);
    answer_text(judge, 200, "go on"); /* one byte too much is dropped */
    app = judge; /* the call's connection is in the pool again, and takes the request */
    hear_request(app, "POST / ", "body", 4);
    EXPECT(w, seen.outcome == OUTCOME_ANSWERED && seen.body == 4);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    ask(caller, "GET", "/");
    hear_request(judge, "POST /check ", "who", 3);
    answer_text(judge, 401, "");
    hear_answer(caller, 403, NULL);
    hang_up(caller);
}

STORY(a_call_that_is_not_answered_ends_by_its_deadline, EVERYWHERE)
{
    struct end *caller, *judge;

    apply_filter(w, &asking, NULL);
    caller = call(w);
    ask(caller, "GET", "/");
    judge = meet(w);
    hear_request(judge, "POST /check ", "who", 3);
    later(w, 400);
    EXPECT(w, seen.resumed == 0);
    hear_answer(caller, 403, NULL);
    EXPECT(w, seen.outcome == OUTCOME_REQUEST_TIMEOUT);
    hear_gone(judge);
    hang_up(caller);
}

STORY(the_end_of_a_request_cancels_its_calls, EVERYWHERE)
{
    struct end *caller, *judge;

    apply_filter(w, &asking, NULL);
    caller = call(w);
    ask(caller, "GET", "/");
    judge = meet(w);
    hear_request(judge, "POST /check ", "who", 3);
    slam(caller);
    hear_gone(judge);
    EXPECT(w, seen.resumed == 0 && seen.ended == 1);
}

/* ---- for the body ---- */

static enum filter_verdict want_body(struct filter_run *r, struct filter_answer *answer)
{
    (void)answer;
    seen.begun++;
    r->body_max = 10;
    return FILTER_BODY;
}

static enum filter_verdict read_body(struct filter_run *r, struct filter_answer *answer)
{
    char text[10] = "";

    seen.resumed++;
    seen.body = bytes_copy_out(r->chain->body, 0, text, sizeof(text));
    return memcmp(text, "bad", 3) == 0 ? refuse(r, answer) : FILTER_CONTINUE;
}

static const struct filter reading = {
    .name = "reading", .begin = want_body, .resume = read_body, .end = count_end};

STORY(a_filter_reads_the_body_before_anybody_else, EVERYWHERE)
{
    struct end *caller, *app;

    apply_filter(w, &reading, NULL);
    caller = call(w);
    say(caller,
        "POST / HTTP/1.1\r\nHost: svc.test\r\nContent-Length: 6\r\nExpect: 100-continue\r\n\r\n");
    hear(caller, "100 Continue\r\n\r\n"); /* it would wait for that */
    say(caller, "goo");
    later(w, 50);
    EXPECT(w, seen.begun == 1 && seen.resumed == 0 && !unmet(w));
    say(caller, "d !");
    app = meet(w);
    hear_request(app, "POST / ", "good !", 6);
    EXPECT(w, seen.resumed == 1 && seen.body == 6);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    ask_with(caller, "POST", "/", "bad", 3);
    hear_answer(caller, 403, NULL);
    ask(caller, "GET", "/"); /* there is none: nothing to wait for */
    hear_request(app, "GET / ", "", 0);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    hang_up(caller);
}

STORY(a_filter_gets_no_more_of_a_body_than_it_asked_for, EVERYWHERE)
{
    struct end *caller, *app;
    char *big;

    apply_filter(w, &reading, NULL);
    caller = call(w);
    big = bulk_text(w, w->bulk);
    ask_with(caller, "POST", "/", big, w->bulk);
    app = meet(w);
    hear_request(app, "POST / ", big, w->bulk);
    EXPECT(w, seen.resumed == 1 && seen.body == 10);
    answer_text(app, 200, "ok");
    hear_answer(caller, 200, "ok");
    hang_up(caller);
}

STORY(an_upgrade_has_no_body_to_wait_for, EVERYWHERE)
{
    struct end *caller, *app;

    apply_filter(w, &reading, NULL);
    caller = call(w);
    say(caller,
        "GET / HTTP/1.1\r\nHost: svc.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
    app = meet(w);
    hear(app, "\r\n\r\n");
    EXPECT(w, seen.resumed == 1 && seen.body == 0);
    say(app, "HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhello");
    hear(caller, "\r\n\r\nhello");
    hang_up(caller);
    hear_gone(app);
}

/* ---- stages ---- */

static enum filter_verdict refuse_at_once(struct filter_run *r, struct filter_answer *answer)
{
    seen.begun++;
    return refuse(r, answer);
}

static const struct filter doorman = {.name = "doorman",
                                      .before_routing = true,
                                      .begin = refuse_at_once,
                                      .connection = refuse_at_once,
                                      .end = count_end};

STORY(who_calls_is_known_before_a_route_is_looked_for, EVERYWHERE)
{
    struct end *caller;

    w->rules.pending = true; /* the route would have to wait for its rules */
    apply_filter(w, &doorman, NULL);
    caller = call(w);
    ask(caller, "GET", "/");
    hear_answer(caller, 403, NULL);
    EXPECT(w, seen.begun == 1 && w->needs == 0);
    hang_up(caller);
}

STORY(connections_without_http_are_judged_as_well, EVERYWHERE | AS_TCP)
{
    struct end *caller, *app;

    apply_filter(w, &doorman, NULL);
    caller = call(w);
    say(caller, "hello");
    hear_gone(caller);
    EXPECT(w, seen.begun == 1 && !unmet(w));
    apply_filter(w, &patient, NULL);
    caller = call(w);
    say(caller, "hello");
    later(w, 100);
    EXPECT(w, seen.begun == 1 && seen.resumed == 0 && !unmet(w));
    app = meet(w);
    hear(app, "hello");
    hang_up(caller);
    hear_gone(app);
}

STORY(the_end_of_a_connection_cancels_its_calls, EVERYWHERE | AS_TCP)
{
    struct end *caller, *judge;

    if (w->shape != SHAPE_PLAIN)
        return; /* the other side takes bytes, not requests */
    apply_filter(w, &asking, NULL);
    caller = call(w);
    say(caller, "hello");
    judge = meet(w);
    hear_request(judge, "POST /check ", "who", 3);
    slam(caller);
    hear_gone(judge);
    EXPECT(w, seen.ended == 1);
}
