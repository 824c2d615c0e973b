#include "cmd/modules/gossip/swim/keyring.h"

#include "cmd/modules/gossip/swim/swim_message.h"

#define VERSION    1 /* of the encryption; protocol 1 used version 0 */
#define LABEL_HEAD 2u

size_t keyring_overhead(const struct keyring *k)
{
    return (k->label.n ? LABEL_HEAD + k->label.n : 0) + (k->count ? KEYRING_OVERHEAD : 0);
}

static void add_label(const struct keyring *k, struct buf *out)
{
    if (k->label.n == 0)
        return;
    buf_addc(out, (char)SWIM_LABELLED);
    buf_addc(out, (char)k->label.n);
    buf_add(out, k->label);
}

/* Remove the label if it matches ours. */
static enum keyring_step strip_label(const struct keyring *k, struct str *in)
{
    struct str label = STR_NONE;

    if (in->n == 0)
        return KEYRING_MORE;
    if ((uint8_t)in->p[0] == SWIM_LABELLED) {
        if (in->n < LABEL_HEAD || in->n - LABEL_HEAD < (uint8_t)in->p[1])
            return KEYRING_MORE;
        label = str_sub(*in, LABEL_HEAD, (uint8_t)in->p[1]);
    }
    if (!str_eq(label, k->label))
        return KEYRING_REFUSED;
    if (label.n)
        *in = str_sub(*in, LABEL_HEAD + label.n, in->n);
    return KEYRING_OK;
}

static void seal(const struct keyring *k, struct str aad, struct str plain, struct buf *out)
{
    buf_addc(out, VERSION);
    aead_seal(&k->keys[0], aad, plain, out);
}

static bool open_any(const struct keyring *k, struct str aad, struct str sealed, struct buf *out)
{
    if (sealed.n == 0 || sealed.p[0] != VERSION)
        return false;
    for (size_t i = 0; i < k->count; i++) {
        if (aead_open(&k->keys[i], aad, str_sub(sealed, 1, sealed.n), out))
            return true;
    }
    return false;
}

/* ---- datagrams ---- */

void keyring_seal(const struct keyring *k, struct str payload, struct buf *out)
{
    add_label(k, out);
    if (k->count)
        seal(k, k->label, payload, out);
    else
        buf_add(out, payload);
}

bool keyring_open(const struct keyring *k, struct str datagram, struct buf *out)
{
    if (strip_label(k, &datagram) != KEYRING_OK)
        return false;
    if (k->count)
        return open_any(k, k->label, datagram, out);
    buf_add(out, datagram);
    return true;
}

/* ---- streams ---- */

void keyring_begin_stream(const struct keyring *k, struct buf *out)
{
    add_label(k, out);
}

/* Write the additional data of a stream's message: its header and the label. */
static void write_head(const struct keyring *k, size_t sealed_bytes, struct buf *out)
{
    buf_addc(out, SWIM_ENCRYPTED);
    for (int i = 3; i >= 0; i--)
        buf_addc(out, (char)(sealed_bytes >> 8 * i));
    buf_add(out, k->label);
}

void keyring_seal_stream(const struct keyring *k, struct str message, struct buf *out)
{
    struct buf aad;

    if (k->count == 0) {
        buf_add(out, message);
        return;
    }
    buf_init(&aad, KEYRING_HEAD + KEYRING_LABEL_MAX);
    write_head(k, message.n + KEYRING_OVERHEAD, &aad);
    buf_add(out, str_sub(buf_str(&aad), 0, KEYRING_HEAD));
    seal(k, buf_str(&aad), message, out);
    buf_done(&aad);
}

enum keyring_step keyring_accept_stream(const struct keyring *k, struct str *in)
{
    return strip_label(k, in);
}

enum keyring_step keyring_open_stream(const struct keyring *k, struct str in, size_t max,
                                      struct buf *out)
{
    enum keyring_step step;
    struct buf aad;
    size_t n = 0;

    if (in.n == 0)
        return KEYRING_MORE;
    if (in.p[0] != SWIM_ENCRYPTED)
        return KEYRING_REFUSED;
    if (in.n < KEYRING_HEAD)
        return KEYRING_MORE;
    for (size_t i = 1; i < KEYRING_HEAD; i++)
        n = n << 8 | (uint8_t)in.p[i];
    if (n > max)
        return KEYRING_REFUSED;
    if (in.n - KEYRING_HEAD < n)
        return KEYRING_MORE;
    buf_init(&aad, KEYRING_HEAD + KEYRING_LABEL_MAX);
    write_head(k, n, &aad);
    step = open_any(k, buf_str(&aad), str_sub(in, KEYRING_HEAD, n), out) ? KEYRING_OK
                                                                         : KEYRING_REFUSED;
    buf_done(&aad);
    return step;
}
