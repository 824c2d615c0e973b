/* Arbitrary bytes as a datagram and as a stream. A member that receives them must keep its limits,
 * keep running and send only valid messages. A decoded message must survive encoding and decoding.
 */
#include <stdint.h>
#include <stdlib.h>

#include "cmd/modules/gossip/swim/keyring.h"
#include "cmd/modules/gossip/swim/swim.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void expect(bool ok)
{
    if (!ok)
        abort();
}

static void write_again(void *arg, const struct swim_message *m, struct str raw)
{
    struct swim_message again;
    struct str text;
    struct buf b;

    (void)arg;
    expect(raw.n > 0 && m->node.n <= SWIM_NAME_MAX && m->meta.n <= SWIM_META_MAX);
    buf_init(&b, 2 * raw.n + 1000);
    swim_write(&b, m);
    text = buf_str(&b);
    expect(swim_read(&text, &again) == MSGPACK_OK && text.n == 0);
    expect(again.type == m->type && again.sequence == m->sequence && str_eq(again.node, m->node) &&
           again.incarnation == m->incarnation);
    buf_done(&b);
}

static void send_datagram(void *arg, const struct addr *to, struct str payload)
{
    (void)arg;
    expect(to->family && payload.n <= SWIM_PACKET_BYTES &&
           swim_packet_read(payload, write_again, NULL));
}

static void request(void *arg, const struct addr *to, struct str message, int64_t within_ms)
{
    size_t n;

    (void)arg;
    expect(to->family && within_ms > 0 && swim_measure(message, &n) == MSGPACK_OK &&
           n == message.n);
}

static void changed(void *arg, const struct swim_member *m, enum swim_state before)
{
    (void)arg;
    expect(m->name.n > 0 && m->state < SWIM_STATES && before <= SWIM_STATES);
}

static struct swim *start(int64_t now_ms)
{
    struct swim_options o = {
        .name = STR("s1"), .address = {.family = 4, .port = 7946, .ip = {127, 0, 0, 1}}, .seed = 1};

    o.timing = swim_timing;
    o.io = (struct swim_io){send_datagram, request, changed, NULL};
    return swim_new(&o, now_ms);
}

/* Labels and encryption are outermost: what we wrap is unwrapped, and what others do is refused or
 * gets less. */
static void unwrap(struct str input)
{
    static const struct str labels[] = {STR_INIT(""), STR_INIT("zone")};
    struct keyring k = {.keys = {{.bytes = {1}, .size = 16}}};
    struct buf wrapped, out;

    buf_init(&wrapped, 2 * input.n + 1000);
    buf_init(&out, input.n + 1000);
    for (size_t i = 0; i < 2 * COUNT(labels); i++) {
        struct str in = input;

        k.label = labels[i / 2];
        k.count = i % 2;
        buf_clear(&out);
        expect(!keyring_open(&k, input, &out) || out.n <= input.n);
        if (keyring_accept_stream(&k, &in) == KEYRING_OK)
            (void)keyring_open_stream(&k, in, input.n, &out); /* any outcome but a crash */
        buf_clear(&out);
        buf_clear(&wrapped);
        keyring_seal(&k, input, &wrapped);
        expect(wrapped.n == input.n + keyring_overhead(&k));
        expect(input.n == 0 || k.label.n + k.count == 0 ||
               (keyring_open(&k, buf_str(&wrapped), &out) && str_eq(buf_str(&out), input)));
    }
    buf_done(&out);
    buf_done(&wrapped);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct addr from = {.family = 4, .port = 7946, .ip = {127, 0, 0, 2}};
    struct str input = {(const char *)data, size}, message;
    int64_t now_ms = 1000;
    struct swim *s = start(now_ms);
    struct buf room, answer;
    size_t n;

    unwrap(input);
    (void)swim_packet_read(input, write_again, NULL); /* any outcome but a crash */
    buf_init(&room, SWIM_UNPACKED_BYTES);
    buf_init(&answer, 4u << 20);
    if (swim_measure(input, &n) == MSGPACK_OK) {
        expect(n <= size);
        if (swim_unpack(str_sub(input, 0, n), &room, &message)) {
            swim_receive_request(s, message, &answer, now_ms);
            swim_receive_response(s, message, now_ms);
            expect(!answer.failed &&
                   (answer.n == 0 || swim_measure(buf_str(&answer), &n) == MSGPACK_OK));
        }
    }
    swim_receive(s, &from, input, now_ms);
    for (int i = 0; i < 40; i++) {
        now_ms = swim_due_ms(s) > now_ms ? swim_due_ms(s) : now_ms + 1;
        swim_turn(s, now_ms);
        if (i % 10 == 0)
            swim_receive(s, &from, input, now_ms);
    }
    buf_done(&answer);
    buf_done(&room);
    swim_free(s);
    return 0;
}
