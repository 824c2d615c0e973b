/* Scripts of TrafficExtensions in a running proxy: what Envoy's handle gives them, on both
 * messages, and what becomes of those that fail. */
#include "test/unit/fixtures/proxy_world.h"

#include "cmd/modules/extensions/common/script_calls.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/extension.h"

#define node document_node /* proxy_world.h has a node, too */
#include "mesh/schema/model.h"
#undef node

#define LOCAL "inbound|80||"
#define OTHER "outbound|81||other.test"
#define LATE  "outbound|80||late.test"

static bool has(const char *text, const char *part)
{
    if (strstr(text, part))
        return true;
    print_error("no \"%s\" in:\n%s\n", part, text);
    return false;
}

static void add_script(struct listener *l, const char *code)
{
    struct extension *e = ARENA_NEW(&l->part.arena, struct extension);
    static unsigned count;

    e->name = STR("TrafficExtension default/test");
    e->digest = arena_printf(&l->part.arena, "%u", ++count);
    e->phase = EXTENSION_LAST;
    e->code = arena_str(&l->part.arena, str_from(code));
    l->extensions[l->extension_count++] = e;
}

struct place {
    struct proxy_node n;
    struct origin o, other;
};

static struct snapshot *rules_of(const struct place *p, const char *code, const char *second)
{
    struct snapshot *s = snapshot_new();
    struct cluster *c = cluster_part(LOCAL, CLUSTER_LOCAL),
                   *other = cluster_part(OTHER, CLUSTER_LOCAL);
    struct listener *l = listener_part(LISTENER_INBOUND, p->n.inbound, APP_HTTP);

    c->local = loopback(p->o.port);
    other->local = loopback(p->other.port);
    l->cluster = STR(LOCAL);
    l->extensions = ARENA_ARRAY(&l->part.arena, 2, struct extension *);
    add_script(l, code);
    if (second)
        add_script(l, second);
    snapshot_add_cluster(s, c);
    snapshot_add_cluster(s, other);
    snapshot_add_listener(s, l);
    return s;
}

/* An application behind its agent, with one or two scripts on the way, and another service that
 * these may call. */
static void start_with(struct place *p, enum origin_mode mode, const char *code, const char *second)
{
    origin_start(&p->o, "app", mode);
    origin_start(&p->other, "other", ORIGIN_HTTP);
    node_start(&p->n, 1, 0, NULL, NULL);
    node_apply(&p->n, rules_of(p, code, second));
}

static void start(struct place *p, const char *code, const char *second)
{
    start_with(p, ORIGIN_HTTP, code, second);
}

static void stop(struct place *p)
{
    CHECK(node_is_quiet(&p->n));
    node_stop(&p->n);
    origin_stop(&p->o);
    origin_stop(&p->other);
}

/* One request on a connection of its own. */
static int request(struct place *p, const char *head, const char *body, struct message *m)
{
    char text[8192];
    int fd = dial(p->n.inbound), status;

    if (body)
        (void)snprintf(text, sizeof(text),
                       "%s HTTP/1.1\r\nHost: svc.test\r\nContent-Length: %zu\r\n\r\n%s", head,
                       strlen(body), body);
    else
        (void)snprintf(text, sizeof(text), "%s HTTP/1.1\r\nHost: svc.test\r\n\r\n", head);
    status = ask(fd, text, m);
    close(fd);
    return status;
}

TEST(scripts_edit_the_headers_of_both_messages)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  h:headers():add('X-Path', h:headers():get(':path'))\n"
          "  h:headers():add('x-two', 'a')\n"
          "  h:headers():add('x-two', 'b')\n"
          "  h:headers():replace(':path', '/headers')\n"
          "  h:headers():replace('x-joined', h:headers():get('x-two') .. "
          "h:headers():getNumValues('x-two') .. h:headers():getAtIndex('x-two', 1))\n"
          "  h:headers():remove('x-two')\n"
          "end\n"
          "function envoy_on_response(h)\n"
          "  h:headers():add('x-status', h:headers():get(':status'))\n"
          "  h:headers():replace(':status', '201')\n"
          "  local names = 0\n"
          "  for name, value in pairs(h:headers()) do names = names + 1 end\n"
          "  h:headers():add('x-more', names > 3 and 'yes' or 'no')\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "GET /elsewhere?x=1", NULL, &m), 201);
    CHECK(has(m.body, "GET /headers HTTP/1.1\r\n"));
    CHECK(has(m.body, "x-path: /elsewhere?x=1\r\n"));
    CHECK(has(m.body, "x-joined: a,b2b\r\n"));
    CHECK(!strstr(m.body, "x-two"));
    CHECK(has(m.text, "x-status: 200\r\n"));
    CHECK(has(m.text, "x-more: yes\r\n"));
    message_free(&m);
    stop(&p);
}

TEST(common_idioms_of_envoy_scripts_work)
{
    struct place p;
    struct message m;

    CHECK_INT(setenv("LUA_TEST_REGION", "north", 1), 0);
    start(&p,
          "local region = os.getenv('LUA_TEST_REGION')\n"
          "function envoy_on_request(h)\n"
          "  local headers = h:headers()\n"
          "  print('request', 1, nil, {})\n"
          "  headers:remove(':path')\n"
          "  assert(headers:get(':path') == nil and os.getenv('LUA_TEST_UNSET') == nil)\n"
          "  h:body()\n"
          "  headers:add(':path', '/headers')\n"
          "  headers:add('x-region', region .. require('bit').band(6, 3))\n"
          "  local lengths = {}\n"
          "  for k, v in pairs(headers) do\n"
          "    if k == 'content-length' then table.insert(lengths, v) end\n"
          "  end\n"
          "  headers:add('x-lengths', table.concat(lengths, ','))\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "POST /elsewhere", "abc", &m), 200);
    CHECK(has(m.body, "POST /headers HTTP/1.1\r\n"));
    CHECK(has(m.body, "x-region: north2\r\nx-lengths: 3\r\n"));
    message_free(&m);
    stop(&p);
}

TEST(scripts_see_and_replace_whole_bodies)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  local body = h:body()\n"
          "  h:headers():add('x-size', body and body:length() or 'none')\n"
          "  if body then h:headers():add('x-part', body:getBytes(1, 3)) body:setBytes('<' .. "
          "body:getBytes(0, body:length()) .. '>') end\n"
          "end\n"
          "function envoy_on_response(h)\n"
          "  local body = h:body(true)\n"
          "  h:headers():add('x-answer', body:length())\n"
          "  body:setBytes(body:getBytes(0, body:length()):upper())\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "POST /echo", "hello", &m), 200);
    CHECK_TEXT(m.body, "<HELLO>");
    CHECK(has(m.text, "x-answer: 7\r\n"));
    CHECK(has(m.text, "content-length: 7\r\n"));
    message_free(&m);
    CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
    CHECK(has(m.body, "X-SIZE: NONE\r\n"));
    message_free(&m);
    CHECK(has(p.o.last, "GET /headers"));
    stop(&p);
}

TEST(scripts_see_bodies_as_they_come)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  for chunk in h:bodyChunks() do chunk:setBytes(chunk:getBytes(0, "
          "chunk:length()):upper()) end\n"
          "end\n"
          "function envoy_on_response(h)\n"
          "  local last\n"
          "  for chunk in h:bodyChunks() do chunk:setBytes('') last = chunk end\n"
          "  last:setBytes('<html/>')\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "POST /echo", "hello", &m), 200);
    CHECK_TEXT(m.body, "<html/>");
    message_free(&m);
    CHECK_INT(request(&p, "GET /big", NULL, &m), 200);
    CHECK_TEXT(m.body, "<html/>");
    message_free(&m);
    stop(&p);
}

TEST(a_request_keeps_content_length_unless_a_script_removes_it)
{
    struct place p;
    struct message m;

    start(&p,
          "weft_fail_strategy = 'FAIL_OPEN'\n"
          "function envoy_on_request(h)\n"
          "  if h:headers():get(':path') == '/echo?longer' then "
          "h:headers():remove('content-length') end\n"
          "  for chunk in h:bodyChunks() do chunk:setBytes(chunk:getBytes(0, chunk:length()) .. "
          "'!') end\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "POST /echo", "hello", &m), 200);
    CHECK_TEXT(m.body, "hello"); /* that was an error */
    CHECK(has(p.o.last, "content-length: 5\r\n"));
    message_free(&m);
    CHECK_INT(request(&p, "POST /echo?longer", "hello", &m), 200);
    CHECK_TEXT(m.body, "hello!");
    message_free(&m);
    stop(&p);
}

TEST(large_bodies_pass_scripts_that_only_read)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_response(h)\n"
          "  local n = 0\n"
          "  for chunk in h:bodyChunks() do n = n + chunk:length() end\n"
          "  h:logInfo('bytes: ' .. n)\n"
          "end\n",
          "function envoy_on_response(h) h:headers():add('x-second', 'seen') end\n");
    CHECK_INT(request(&p, "GET /big", NULL, &m), 200);
    CHECK_INT(m.body_n, 1 << 20);
    CHECK(has(m.text, "x-second: seen\r\n"));
    message_free(&m);
    stop(&p);
}

TEST(scripts_answer_in_place_of_the_application)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  if h:headers():get(':path') ~= '/' then\n"
          "    h:respond({[':status'] = '403', ['x-why'] = {'one', 'two'}}, 'nope')\n"
          "    error('never reached')\n"
          "  end\n"
          "end\n"
          "function envoy_on_response(h) h:headers():add('x-seen', 'true') end\n",
          NULL);
    CHECK_INT(request(&p, "POST /secret", "some body", &m), 403);
    CHECK_TEXT(m.body, "nope");
    CHECK(has(m.text, "x-why: one\r\nx-why: two\r\n"));
    CHECK(has(m.text, "x-seen: true\r\n"));
    message_free(&m);
    CHECK_INT(atomic_load(&p.o.requests), 0);
    CHECK_INT(request(&p, "GET /", NULL, &m), 200);
    message_free(&m);
    stop(&p);
}

TEST(scripts_call_other_services)
{
    struct place p;
    struct message m;

    start(&p,
          "local function call(h, path)\n"
          "  return h:httpCall('" OTHER
          "', {[':method'] = 'POST', [':path'] = path, [':authority'] = 'other.test', ['x-tag'] = "
          "{'a', 'b'}}, 'hi', 30000)\n"
          "end\n"
          "function envoy_on_request(h)\n"
          "  local headers, body = call(h, '/headers')\n"
          "  h:headers():add('x-status', headers[':status'])\n"
          "  h:headers():add('x-told', body:match('x%-tag: (%w+)'))\n"
          "  headers, body = call(h, '/drop')\n"
          "  h:headers():add('x-failed', headers[':status'])\n"
          "  h:httpCall('" OTHER
          "', {[':method'] = 'GET', [':path'] = '/', [':authority'] = 'x'}, nil, 1000, true)\n"
          "end\n"
          "function envoy_on_response(h)\n"
          "  local headers, body = call(h, '/echo')\n"
          "  h:headers():add('x-echo', body)\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
    CHECK(has(m.body, "x-status: 200\r\n"));
    CHECK(has(m.body, "x-told: a\r\n"));
    CHECK(has(m.body, "x-failed: 503\r\n"));
    CHECK(has(m.text, "x-echo: hi\r\n"));
    message_free(&m);
    stop(&p);
}

/* LATE is a service that nobody here has called yet. */
static void apply_without_rules(struct place *p, const char *code)
{
    struct service_port port = {.number = 80, .protocol = STR("HTTP")};
    const struct service late = {.key = STR("x/late.test"),
                                 .ns = STR("x"),
                                 .name = STR("late.test"),
                                 .fqdn = STR("late.test"),
                                 .since_s = 1,
                                 .ports = &port,
                                 .port_count = 1};
    struct snapshot *s = rules_of(p, code, NULL);

    s->directory = directory_new(STR("mesh.test"), STR("x"));
    directory_add(s->directory, &late, true, false);
    directory_seal(s->directory);
    node_apply(&p->n, s);
}

TEST(a_call_waits_for_the_rules_of_its_service_but_not_for_ever)
{
    static const char code[] =
        "function envoy_on_request(h)\n"
        "  local headers = h:httpCall('" LATE
        "', {[':method'] = 'GET', [':path'] = '/', [':authority'] = 'x'}, nil, 30000)\n"
        "  h:headers():add('x-status', headers[':status'])\n"
        "end\n",
                      ask_app[] = "GET /headers HTTP/1.1\r\nHost: svc.test\r\n\r\n";
    struct place p;
    struct message m;

    clock_thaw();
    start(&p, code, NULL);
    for (int comes = 0; comes < 2; comes++) {
        int fd;

        apply_without_rules(&p, code);
        fd = dial(p.n.inbound);
        CHECK(put_all(fd, ask_app, sizeof(ask_app) - 1));
        CHECK(node_shows(&p.n, "weft_requests", 1));
        apply_without_rules(&p, code); /* rules, but of others */
        if (comes) {
            struct snapshot *s = rules_of(&p, code, NULL);
            struct cluster *late = cluster_part(LATE, CLUSTER_LOCAL);

            late->local = loopback(p.other.port);
            snapshot_add_cluster(s, late);
            node_apply(&p.n, s);
        }
        CHECK_INT(ask(fd, "", &m), 200);
        CHECK(has(m.body, comes ? "x-status: 200\r\n" : "x-status: 503\r\n"));
        message_free(&m);
        close(fd);
        CHECK(node_is_quiet(&p.n));
    }
    stop(&p);
}

static bool is_raised(enum problem_code code)
{
    struct problems all = {0};
    bool found = false;

    problems_add_raised(&all);
    for (size_t i = 0; i < all.problems.count; i++)
        found = found || str_eq(all.problems.codes[i], problem_code_name(code));
    problems_done(&all);
    return found;
}

static void check_problem(const char *code, int status, enum problem_code problem)
{
    struct place p;
    struct message m;

    problem_clear_on(STR("TrafficExtension default/test"), problem);
    start(&p, code, NULL);
    CHECK_INT(request(&p, "GET /", NULL, &m), status);
    message_free(&m);
    CHECK(is_raised(problem));
    node_apply(&p.n, rules_of(&p, "", NULL));
    CHECK_INT(request(&p, "GET /", NULL, &m), 200);
    message_free(&m);
    CHECK(!is_raised(problem));
    stop(&p);
}

TEST(a_call_to_a_cluster_that_does_not_exist_gets_503)
{
    check_problem("function envoy_on_request(h)\n"
                  "  local head = {[':method'] = 'GET', [':path'] = '/', [':authority'] = 'x'}\n"
                  "  h:httpCall('none', head, nil, 1000, true)\n"
                  "  if h:httpCall('none', head)[':status'] == '503' then\n"
                  "    h:respond({[':status'] = '403'})\n"
                  "  end\n"
                  "end\n",
                  403, PROBLEM_LUA_CLUSTER);
}

TEST(a_script_that_fails_open_is_a_problem_until_it_is_replaced)
{
    check_problem("weft_fail_strategy = 'FAIL_OPEN' function envoy_on_request(h) error('x') end",
                  200, PROBLEM_LUA_FAIL_OPEN);
}

TEST(with_fail_open_a_script_error_lets_the_message_pass)
{
    struct place p;
    struct message m;
    struct buf text;

    start(&p,
          "weft_fail_strategy = 'FAIL_OPEN'\n"
          "function envoy_on_request(h)\n"
          "  if kept then kept:headers() end\n"
          "  kept = h\n"
          "  h:headers():add('x-before', '1')\n"
          "  local x = nil\n"
          "  x.y = 1\n"
          "end\n"
          "function envoy_on_response(h) h:headers():add('x-after', '1') coroutine.yield() end\n",
          NULL);
    for (int i = 0; i < 2; i++) {
        CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
        /* the second one uses the handle of the first, which is an error */
        CHECK_INT(!strstr(m.body, "x-before: 1\r\n"), i);
        CHECK(has(m.text, "x-after: 1\r\n"));
        message_free(&m);
    }
    buf_init(&text, 1 << 20);
    proxy_metrics(p.n.proxy, &text);
    CHECK(has(buf_cstr(&text), "weft_script_failures_total 4\n"));
    buf_done(&text);
    stop(&p);
}

TEST(a_line_break_in_a_value_is_escaped_and_the_script_goes_on)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  h:headers():add('x-user', 'a\\r\\nb: \\0')\n"
          "  h:headers():add('x-after', '1')\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
    CHECK(has(m.body, "x-user: a%0D%0Ab: %00\r\n") && has(m.body, "x-after: 1\r\n"));
    message_free(&m);
    stop(&p);
}

TEST(a_script_that_reaches_a_limit_has_the_request_refused)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  local path = h:headers():get(':path')\n"
          "  if path == '/loop' then while true do end end\n"
          "  if path == '/eat' then local t = {} while true do t[#t + 1] = {} end end\n"
          "end\n"
          "function envoy_on_response(h) if h:headers():get('content-length') == '14' then while "
          "true do end end end\n",
          NULL);
    CHECK_INT(request(&p, "GET /loop", NULL, &m), 503);
    message_free(&m);
    CHECK_INT(request(&p, "GET /eat", NULL, &m), 503);
    message_free(&m);
    CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
    message_free(&m);
    CHECK_INT(request(&p, "GET /", NULL, &m), 500); /* "hello from app" */
    message_free(&m);
    stop(&p);
}

/* ---- failures of a script that guards ---- */

enum failure_kind {
    LIMIT,    /* refused in every setting, even inside pcall */
    BLOCKED,  /* refused in every setting */
    OWN_ERROR /* passes with FO, unless the script fails closed */
};

#define CALL_OTHER(path, body)                                                                     \
    "h:httpCall('" OTHER "', {[':method'] = 'POST', [':path'] = '" path                            \
    "', [':authority'] = 'x'}, " body ", 60000)"

static const struct {
    enum failure_kind kind;
    const char *code;
} failures[] = {
    {LIMIT, "while true do end"},
    {LIMIT, "local s = ('a'):rep(4000) s:find('%w+@')"},
    {LIMIT, "local s = ('a'):rep(4000) s:match('%w+@')"},
    {LIMIT, "local s = ('a'):rep(4000) s:gsub('%w+@', '')"},
    {LIMIT, "local s = ('a'):rep(4000) for _ in s:gmatch('%w+@') do end"},
    {LIMIT, "local s = ('a'):rep(400) s:find(('a?'):rep(400))"},
    {LIMIT, "string.gsub('a', '.', function() while true do end end)"},
    {LIMIT, "local s = 'x' while true do s = s .. s end"},
    {LIMIT, "string.rep('xx', 2^30 + 1)"},
    {LIMIT, "local function f() return 1 + f() end f()"},
    {LIMIT, "string.byte(('x'):rep(100000), 1, -1)"},
    {LIMIT, "unpack({}, 1, 100000)"},
    {BLOCKED, CALL_OTHER("/echo", "('x'):rep(2^20 + 1)")},
    {BLOCKED, "h:respond({[':status'] = '403', why = '\\n'})"},
    {BLOCKED, "h:respond({})"},
    {BLOCKED, "h:headers():add('a b', 'c')"},
    {BLOCKED, "h:headers():replace(':path', '/a b')"},
    {BLOCKED, "h:headers():replace(':authority', 'a b')"},
    {BLOCKED, "h:headers():replace(':method', 'a b')"},
    {BLOCKED, "coroutine.wrap(function() h:respond({[':status'] = '403'}) end)()"},
    {BLOCKED, "h:headers():remove(':path') h:headers():remove(':status')"},
    {BLOCKED, "h:headers():remove('host') h:headers():remove(':status') error('x')"},
    {OWN_ERROR, "local t = nil return t.x"},
    {OWN_ERROR, "error({})"},
    {OWN_ERROR, "coroutine.yield()"},
    {OWN_ERROR, "string.find('a', '[')"},
    {OWN_ERROR, "h:httpCall('none', {[':method'] = 'GET'})"},
};

/* Ways to run the function `f`. All but the first catch its errors. */
static const char *const catchers[] = {"f()", "pcall(f)", "xpcall(f, function() return 'x' end)",
                                       "coroutine.resume(coroutine.create(f))"};

static void check_failure(struct place *p, size_t row, const char *catcher, bool is_response,
                          bool is_closed, struct buf *marks)
{
    bool passes = failures[row].kind == OWN_ERROR && !is_closed;
    int before = atomic_load(&p->o.requests), want = passes ? 200 : is_response ? 500 : 503, status;
    char code[1024];
    struct message m;

    (void)snprintf(code, sizeof(code),
                   "%s function envoy_on_%s(h) local function f() %s end %s end",
                   is_closed ? "" : "weft_fail_strategy = 'FAIL_OPEN'",
                   is_response ? "response" : "request", failures[row].code, catcher);
    node_apply(&p->n, rules_of(p, code, NULL));
    status = request(p, "GET /", NULL, &m);
    if (status != want)
        fail_msg("%d, not %d, from: %s", status, want, code);
    CHECK_INT(strstr(m.body, "hello") != NULL, passes);
    CHECK_INT(atomic_load(&p->o.requests) - before, passes || is_response);
    buf_addc(marks, passes ? 'y' : 'n');
    message_free(&m);
    CHECK(node_is_quiet(&p->n)); /* so that the lines of the log are in the order of the requests */
}

/* `marks` says for each line of the log whether it has the flag FO. The log is read once, at the
 * end, because its writer waits for more lines before it writes. */
static void check_flags(struct place *p, struct str marks)
{
    static char log[1 << 16];
    struct str rest, line;

    (void)node_log(&p->n, log, sizeof(log), "GET /last ");
    rest = str_from(log);
    for (size_t i = 0; i < marks.n; i++) {
        CHECK(str_cut(&rest, '\n', &line));
        CHECK_INT(str_find(line, STR(" FO "), &(size_t){0}), marks.p[i] == 'y');
    }
}

TEST(a_failing_script_passes_only_its_own_errors_and_only_with_a_flag)
{
    struct message m;
    struct place p;
    struct buf marks;

    buf_init(&marks, 4096);
    start(&p, "", NULL);
    for (size_t row = 0; row < COUNT(failures); row++) {
        enum failure_kind kind = failures[row].kind;

        for (int is_response = 0; is_response < 2; is_response++) {
            check_failure(&p, row, catchers[0], is_response, false, &marks);
            if (kind == OWN_ERROR)
                check_failure(&p, row, catchers[0], is_response, true, &marks);
        }
        for (size_t i = 1; kind == LIMIT && i < COUNT(catchers); i++)
            check_failure(&p, row, catchers[i], false, false, &marks);
    }
    (void)request(&p, "GET /last", NULL, &m);
    message_free(&m);
    check_flags(&p, buf_str(&marks));
    buf_done(&marks);
    stop(&p);
}

TEST(a_script_can_refuse_a_request_while_it_streams)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  for c in h:bodyChunks() do\n"
          "    if c:getBytes(0, c:length()):find('!') then h:respond({[':status'] = '403'}) end\n"
          "  end\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "POST /echo", "bad!", &m), 403);
    message_free(&m);
    CHECK_INT(request(&p, "POST /echo", "good", &m), 200);
    message_free(&m);
    CHECK_INT(atomic_load(&p.o.requests), 1);
    stop(&p);
}

TEST(a_rewritten_path_that_is_invalid_does_not_restore_the_original)
{
    struct place p;
    struct message m;

    start(&p, "function envoy_on_request(h) h:headers():replace(':path', '/public/%00') end", NULL);
    CHECK_INT(request(&p, "GET /private", NULL, &m), 400);
    message_free(&m);
    CHECK_INT(atomic_load(&p.o.requests), 0);
    stop(&p);
}

TEST(scripts_know_the_request_and_keep_values_for_its_response)
{
    struct place p;
    struct message m;

    start(&p,
          "count = 0\n"
          "function envoy_on_request(h)\n"
          "  local info = h:streamInfo()\n"
          "  count = count + 1\n"
          "  info:dynamicMetadata():set('my.filter', 'seen', {n = count, at = h:timestamp()})\n"
          "  h:headers():add('x-info', info:protocol() .. ' ' .. "
          "info:downstreamDirectRemoteAddress():match('^127%.0%.0%.1'))\n"
          "  h:headers():add('x-tls', tostring(h:connection():ssl()))\n"
          "  h:headers():add('x-text', h:base64Escape('a?b'))\n"
          "  h:headers():add('x-none', tostring(h:metadata():get('x')))\n"
          "  assert(#h:timestampString(EnvoyTimestampResolution.MICROSECOND) == "
          "#h:timestampString() + 3)\n"
          "end\n"
          "function envoy_on_response(h)\n"
          "  local seen = h:streamInfo():dynamicMetadata():get('my.filter').seen\n"
          "  h:headers():add('x-count', seen.n)\n"
          "  for name in pairs(h:streamInfo():dynamicMetadata()) do h:headers():add('x-name', "
          "name) end\n"
          "end\n",
          NULL);
    for (int i = 1; i <= 2; i++) {
        CHECK_INT(request(&p, "GET /headers", NULL, &m), 200);
        CHECK(has(m.body,
                  "x-info: HTTP/1.1 127.0.0.1\r\nx-tls: nil\r\nx-text: YT9i\r\nx-none: nil\r\n"));
        CHECK(has(m.text, i == 1 ? "x-count: 1\r\nx-name: my.filter\r\n"
                                 : "x-count: 2\r\nx-name: my.filter\r\n"));
        message_free(&m);
    }
    stop(&p);
}

/* ---- whatever passes, passes whole ---- */

static char *letters(size_t n)
{
    char *text = malloc(n + 1);

    for (size_t i = 0; i < n; i++)
        text[i] = (char)('a' + i * 7 % 26);
    text[n] = '\0';
    return text;
}

/* With `expect` the body waits for a 100. */
static int send_body(struct place *p, const char *body, size_t n, bool is_chunked, bool expect,
                     struct message *m)
{
    int fd = dial(p->n.inbound), status;
    char *text = malloc(2 * n + 1000);
    size_t at = (size_t)sprintf(text, "POST /echo HTTP/1.1\r\nHost: svc.test\r\n%s",
                                expect ? "Expect: 100-continue\r\n" : "");

    if (is_chunked) {
        at += (size_t)sprintf(text + at, "Transfer-Encoding: chunked\r\n\r\n");
        for (size_t sent = 0, some; sent < n; sent += some) {
            some = MIN(n - sent, 5000);
            at += (size_t)sprintf(text + at, "%zx\r\n", some);
            memcpy(text + at, body + sent, some);
            at += some;
            at += (size_t)sprintf(text + at, "\r\n");
        }
        at += (size_t)sprintf(text + at, "0\r\n\r\n");
    } else {
        at += (size_t)sprintf(text + at, "Content-Length: %zu\r\n\r\n", n);
        if (expect) {
            char line[26];

            CHECK(put_all(fd, text, at));
            CHECK_INT(recv(fd, line, 25, MSG_WAITALL), 25);
            CHECK(memcmp(line, "HTTP/1.1 100 Continue\r\n\r\n", 25) == 0);
            at = 0;
        }
        memcpy(text + at, body, n);
        at += n;
    }
    status = call(fd, text, at, m);
    close(fd);
    free(text);
    return status;
}

TEST(bodies_of_all_sizes_pass_scripts_unharmed)
{
    static const char *const scripts[] = {
        "function envoy_on_request(h) for c in h:bodyChunks() do c:length() end end\n"
        "function envoy_on_response(h) for c in h:bodyChunks() do c:length() end end\n",
        "function envoy_on_request(h) h:headers():add('x-n', h:body(true):length()) end\n"
        "function envoy_on_response(h) h:headers():add('x-n', h:body(true):length()) end\n",
        "function envoy_on_request(h) h:trailers() end\nfunction envoy_on_response(h) h:trailers() "
        "end\n",
    };
    static const size_t sizes[] = {0, 1, 4999, 65535, 65536, 65537, 200000, 1000000};

    for (size_t i = 0; i < COUNT(scripts); i++) {
        struct place p;

        start(&p, scripts[i], scripts[(i + 1) % COUNT(scripts)]);
        for (size_t k = 0; k < COUNT(sizes); k++) {
            char *body = letters(sizes[k]);

            for (int way = 0; way < 3; way++) {
                struct message m;

                if (way == 2 && sizes[k] == 0)
                    continue;
                CHECK_INT(send_body(&p, body, sizes[k], way == 1, way == 2, &m), 200);
                CHECK_INT(m.body_n, sizes[k]);
                CHECK(memcmp(m.body, body, sizes[k]) == 0);
                message_free(&m);
            }
            free(body);
        }
        stop(&p);
    }
}

TEST(garbage_from_earlier_requests_does_not_exhaust_the_memory)
{
    struct place p;
    struct message m;
    char *body = letters(900000);

    start(&p,
          "known = {} for i = 1, 20000 do known[i] = {name = 'n' .. i} end\n"
          "function envoy_on_request(h)\n"
          "  local b = h:body()\n"
          "  local text = b:getBytes(0, b:length())\n"
          "  b:setBytes(('<' .. text:upper() .. '>'):sub(1, 10))\n"
          "end\n",
          NULL);
    for (int i = 0; i < 40; i++) {
        body[0] = (char)('0' + i);
        CHECK_INT(send_body(&p, body, 900000, false, false, &m), 200);
        message_free(&m);
    }
    free(body);
    stop(&p);
}

TEST(a_script_sets_its_own_limits)
{
    static const char format[] = "%s function envoy_on_request(h)\n"
                                 "  local b = h:body() for _ = 1, b:length() * 1.25 do end\n"
                                 "  b:setBytes('ok')\n"
                                 "end\n";
    static const struct {
        const char *settings;
        size_t bytes;
        int status;
    } rows[] = {
        {"weft_max_body_bytes = 100", 100, 200},
        {"weft_max_body_bytes = 100", 101, 413},
        {"weft_max_steps = 1000", 5000, 503},
        {"weft_max_body_bytes = 2^21", 2 << 20, 200},
        {"weft_max_body_bytes = 2^21 weft_max_steps = 2e6", 2 << 20, 503},
        {"weft_max_body_bytes = 2^21 weft_max_steps = 2e7", 2 << 20, 200},
    };
    char *body = letters(2 << 20), code[512];
    struct place p;

    start(&p, "", NULL);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct message m;

        (void)snprintf(code, sizeof(code), format, rows[i].settings);
        node_apply(&p.n, rules_of(&p, code, NULL));
        CHECK_INT(send_body(&p, body, rows[i].bytes, false, false, &m), rows[i].status);
        message_free(&m);
    }
    free(body);
    stop(&p);
}

TEST(a_body_that_is_too_long_to_be_kept_is_refused)
{
    struct place p;
    struct message m;
    char *body = letters(1100000);

    start(&p,
          "function envoy_on_request(h) if h:headers():get(':path') == '/echo' then h:body() end "
          "end\n"
          "function envoy_on_response(h) if h:headers():get('content-length') == '1048576' then "
          "h:body() end end\n",
          NULL);
    CHECK_INT(send_body(&p, body, 1100000, false, false, &m), 413);
    message_free(&m);
    CHECK_INT(request(&p, "GET /big", NULL, &m), 200); /* a mebibyte just fits */
    CHECK_INT(m.body_n, 1 << 20);
    message_free(&m);
    free(body);
    stop(&p);
}

TEST(an_upgraded_connection_passes_scripts)
{
    struct place p;
    struct message m;
    char text[5];
    int fd;

    clock_thaw();
    start_with(&p, ORIGIN_UPGRADE,
               "function envoy_on_request(h) h:headers():add('x-script', '1') h:body() end\n"
               "function envoy_on_response(h) h:headers():add('x-script', '1') for c in "
               "h:bodyChunks() do end end\n",
               NULL);
    fd = dial(p.n.inbound);
    CHECK_INT(
        ask(fd,
            "GET / HTTP/1.1\r\nHost: svc.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
            &m),
        101);
    CHECK(has(m.text, "x-script: 1\r\n"));
    message_free(&m);
    CHECK(put_all(fd, "hello", 5));
    CHECK_INT(recv(fd, text, 5, MSG_WAITALL), 5);
    CHECK(memcmp(text, "hello", 5) == 0);
    close(fd);
    stop(&p);
}

/* Validation trusts that list, so a name on it that no object has would fail without a warning. */
TEST(every_listed_method_exists)
{
    struct place p;
    struct message m;
    struct buf code;

    buf_init(&code, 8192);
    buf_printf(&code,
               "function envoy_on_request(h)\n"
               "  local info, missing = h:streamInfo(), ''\n"
               "  local objects = {h, info, h:headers(), h:body(true), h:connection(), h:route(),\n"
               "                   info:dynamicMetadata(), info:filterState(), h:stats(),\n"
               "                   h:stats():gauge('g'), h:stats():histogram('h')}\n"
               "  for name in ('%.*s'):gmatch('%%w+') do\n"
               "    local found = false\n"
               "    for _, o in ipairs(objects) do found = found or o[name] ~= nil end\n"
               "    if not found and not name:find('Certificate') then\n"
               "      missing = missing .. name .. ' '\n"
               "    end\n"
               "  end\n"
               "  h:respond({[':status'] = '200'}, missing)\n"
               "end\n",
               STR_ARG(script_methods));
    start(&p, buf_str(&code).p, NULL);
    CHECK_INT(request(&p, "GET /", NULL, &m), 200);
    /* test_istio_scripts.py calls those of a TLS connection */
    CHECK_STR(str_from(m.body), "ciphersuiteId ciphersuiteString commonName organizationName "
                                "sessionId tlsVersion ");
    message_free(&m);
    buf_done(&code);
    stop(&p);
}

TEST(each_listed_object_has_exactly_its_listed_methods)
{
    struct place p;
    struct message m;
    struct buf code;

    buf_init(&code, 16384);
    buf_printf(&code, "local all = '%.*s'\nfunction envoy_on_request(h)\n",
               STR_ARG(script_methods));
    for (const struct script_object *o = script_objects; o->sources.n > 0; o++)
        buf_printf(&code,
                   "  for source in ('%.*s'):gmatch('%%w+') do\n"
                   "    local o = h[source](h, true) or h:headers()\n"
                   "    for name in all:gmatch('%%w+') do\n"
                   "      if not o[name] ~= not (' %.*s '):find(' ' .. name .. ' ') then\n"
                   "        h:respond({[':status'] = '200'}, source .. ':' .. name)\n"
                   "  end end end\n",
                   STR_ARG(o->sources), STR_ARG(o->methods));
    buf_adds(&code, "  h:respond({[':status'] = '200'}, 'equal')\nend\n");
    start(&p, buf_cstr(&code), NULL);
    CHECK_INT(request(&p, "GET /", NULL, &m), 200);
    CHECK_STR(str_from(m.body), "equal");
    message_free(&m);
    buf_done(&code);
    stop(&p);
}

TEST(a_request_that_must_go_to_one_endpoint_is_refused)
{
    struct place p;
    struct message m;

    start(&p,
          "function envoy_on_request(h)\n"
          "  h:setUpstreamOverrideHost('192.0.2.1:80', h:headers():get(':path') == '/strict')\n"
          "  h:respond({[':status'] = '403'})\n"
          "end\n",
          NULL);
    CHECK_INT(request(&p, "GET /", NULL, &m), 403);
    message_free(&m);
    CHECK_INT(request(&p, "GET /strict", NULL, &m), 503);
    message_free(&m);
    stop(&p);
}

TEST(a_script_sees_the_reply_of_an_earlier_one_and_the_headers_of_the_request)
{
    struct place p;
    struct message m;

    start(&p, "function envoy_on_request(h) h:respond({[':status'] = '403'}, 'no') end",
          "function envoy_on_request(h) error('the request is over') end\n"
          "function envoy_on_response(h)\n"
          "  h:headers():replace(':status', '302')\n"
          "  h:headers():add('location', '/login?from=' .. "
          "h:downstreamRequestHeaders():get(':path'))\n"
          "  h:body():setBytes('moved')\n"
          "end");
    CHECK_INT(request(&p, "POST /private", "unread", &m), 302);
    CHECK(has(m.text, "location: /login?from=/private\r\n"));
    CHECK_STR(str_from(m.body), "moved");
    message_free(&m);
    stop(&p);
}
