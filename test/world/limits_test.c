/* Calls through two proxies, in which a head and its trailers are filled to their limit with one
 * special field. unit/proxy/wire/http_limits_test.c has the exact edges of the codecs. */
#include "test/special_fields.h"
#include "test/world/party.h"

#define OWN_FIELDS 3u /* of a head in HTTP/1; HTTP/2 has only the content type */

static struct full_call {
    const struct special_field *field;
    bool caller2, app2, is_grpc;
} call_now;

/* The codecs themselves act on the other fields. */
static bool may_repeat(const char *name)
{
    const struct str framing = STR("connection content-length expect host keep-alive "
                                   "proxy-connection transfer-encoding upgrade");

    return name[0] != ':' && !str_has_word(framing, str_from(name));
}

static void add_fields(struct buf *b, bool is_h2, size_t times)
{
    for (size_t i = 0; i < times; i++)
        buf_printf(b, is_h2 ? "|%s: %s" : "%s: %s\r\n", call_now.field->name,
                   call_now.field->value);
}

static void send_full(struct party *p, const char *start1, const char *start2)
{
    const char *type = call_now.is_grpc ? "application/grpc" : "text/plain";
    struct buf b;

    buf_init(&b, LIMIT_HEAD_BYTES);
    if (p->is_h2) {
        buf_printf(&b, "%s|content-type: %s", start2, type);
        add_fields(&b, true, LIMIT_HEADERS - 1);
        party_head(p, 1, false, buf_cstr(&b));
        party_data(p, 1, "body", 4, false);
        buf_clear(&b);
        add_fields(&b, true, LIMIT_HEADERS);
        party_head(p, 1, true, buf_cstr(&b) + 1);
    } else {
        buf_printf(&b, "%s\r\ncontent-type: %s\r\ntransfer-encoding: chunked\r\n", start1, type);
        add_fields(&b, false, LIMIT_HEADERS - OWN_FIELDS);
        buf_adds(&b, "\r\n4\r\nbody\r\n0\r\n");
        add_fields(&b, false, LIMIT_HEADERS);
        buf_adds(&b, "\r\n");
        party_say(p, &b);
    }
    buf_done(&b);
}

static void make_full_call(struct world *w)
{
    struct party *caller, *app;

    app_speaks(w, call_now.app2);
    caller = party_call(w, call_now.caller2);
    send_full(caller, "POST / HTTP/1.1\r\nhost: svc.test",
              ":method: POST|:scheme: http|:path: /|:authority: svc.test");
    app = party_meet(w, call_now.app2);
    party_hear_request(app, "POST", "/", "body", 4);
    send_full(app, "HTTP/1.1 200 OK\r\nvia: app", ":status: 200");
    party_hear_answer(caller, 1, 200, "body", 4);
}

static void make_full_calls(void **state)
{
    (void)state; /* cmocka's */
    signal(SIGPIPE, SIG_IGN);
    for (size_t i = 0; i < 8 * COUNT(special_fields); i++) {
        call_now = (struct full_call){&special_fields[i / 8], i & 1, i & 2, i & 4};
        if (may_repeat(call_now.field->name))
            tell("", make_full_call, IN_MUX, SHAPE_MUX, CHAOS_NONE, 1);
    }
}

/* Every field, in one shape and without chaos. */
__attribute__((constructor)) static void add_full_calls(void)
{
    test_list[test_count++] =
        (struct CMUnitTest){"each_special_field_passes_at_the_limit", make_full_calls, story_setup,
                            story_teardown, NULL};
}

STORY(a_full_call_of_grpc_passes, IN_PLAIN)
{
    call_now = (struct full_call){&special_fields[0], true, true, true};
    make_full_call(w);
}
