/* The commands that a WebAssembly module's process sends to the proxy, in any order. The steps and
 * checks are those of wasm_proxy.h, and:
 *
 *     KIND NAME=VALUE ...   a command, such as "reply number=403 body=no x-a=b". A name is a member
 *                           of struct wasm_frame, or else that of a field. By default the context
 *                           is that of the last event, which "action" also answers.
 *     raw BYTES             bytes without a frame
 *     exit                  the process ends
 *
 * Unless the extension fails open, nothing reaches the application before the module has started.
 */
#include "test/fuzz/isolation.h"

#include "test/fuzz/wasm_proxy.h"

static const char *const kinds[] = {[WASM_STARTED] = "started",
                                    [WASM_FAILED] = "failed",
                                    [WASM_ACTION] = "action",
                                    [WASM_CONTINUE] = "continue",
                                    [WASM_CLOSE] = "reset",
                                    [WASM_REPLY] = "reply",
                                    [WASM_HEADERS] = "headers",
                                    [WASM_BODY] = "body",
                                    [WASM_LOG] = "log",
                                    [WASM_CALL] = "call",
                                    [WASM_METRIC] = "metric",
                                    [WASM_TICK] = "tick",
                                    [WASM_PASS] = "pass",
                                    [WASM_PROPERTY] = "property",
                                    [WASM_STREAM] = "stream",
                                    [WASM_STREAM_SEND] = "send",
                                    [WASM_STREAM_CANCEL] = "cancel",
                                    [WASM_QUEUE] = "queue",
                                    [WASM_ENQUEUE] = "enqueue"};

static struct wasm_frame last_event; /* of a request or connection */
static bool may_reach_app;

static void on_event(const struct wasm_frame *f, struct str bytes)
{
    CHECK_INT(wasm_frame_size(f), bytes.n);
    if (f->context > WASM_ROOT)
        last_event = *f;
}

/* Returns false if the frame has no such member. */
static bool set_member(struct wasm_frame *f, struct str name, struct str value)
{
    const uint64_t number = str_uint_or_zero(value, UINT64_MAX);

    if (str_eq(name, STR("context")))
        f->context = (uint32_t)number;
    else if (str_eq(name, STR("number")))
        f->number = (uint32_t)number;
    else if (str_eq(name, STR("more")))
        f->more = (uint32_t)number;
    else if (str_eq(name, STR("value")))
        f->value = number;
    else if (str_eq(name, STR("text")))
        f->text = value;
    else if (str_eq(name, STR("body")))
        f->body = value;
    else
        return false;
    return true;
}

static void send_command(uint32_t kind, struct str members)
{
    struct wasm_frame f = {.kind = kind,
                           .context = last_event.context,
                           .more = kind == WASM_ACTION ? last_event.kind : 0};
    struct buf fields;

    buf_init(&fields, SIZE_MAX);
    while (members.n > 0) {
        struct str value = fuzz_until(&members, ' ');
        const struct str name = fuzz_until(&value, '=');

        if (!set_member(&f, name, value))
            wasm_put_field(&fields, &f.fields.count, name, value);
    }
    f.fields.bytes = buf_str(&fields);
    may_reach_app |= kind == WASM_STARTED || kind == WASM_PASS || str_eq(f.text, STR("app"));
    if (remote_is_up(&rig.module))
        wasm_put_frame(&rig.module.out, &f);
    buf_done(&fields);
}

static void take_module_step(struct str step)
{
    const struct str word = fuzz_until(&step, ' ');

    for (uint32_t kind = WASM_STARTED; kind < COUNT(kinds); kind++) {
        if (str_eq(word, str_from(kinds[kind])))
            send_command(kind, step);
    }
    if (str_eq(word, STR("exit")))
        remote_close(&rig.module);
    if (str_eq(word, STR("raw"))) {
        remote_send(&rig.module, step);
        may_reach_app = true;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str step;

    rig_open(data, size);
    last_event = (struct wasm_frame){.context = WASM_ROOT};
    may_reach_app = rig.fails_open;
    rig_pass(1);
    CHECK(remote_is_up(&rig.module));
    while (steps_next(&rig.steps, &step)) {
        take_module_step(step);
        rig_step(step);
        CHECK(may_reach_app || !rig.parties[APP].is_open);
    }
    rig_close();
    return 0;
}
