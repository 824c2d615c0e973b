#include "store/etcd/etcd_key.h"

#include "mesh/base/text.h"

bool etcd_key_eq(const struct aead_key *a, const struct aead_key *b)
{
    return a->size == b->size && memcmp(a->bytes, b->bytes, a->size) == 0;
}

static bool parse_line(struct str line, struct aead_key *out)
{
    out->size = AEAD_KEY_MAX;
    return hex_decode(str_trim(line), out->bytes, out->size);
}

int etcd_key_parse(struct str text, struct etcd_key *out, struct err *err)
{
    struct str rest = str_trim(text), line;
    struct etcd_key k = {0};
    bool is_valid = str_next(&rest, '\n', &line) && parse_line(line, &k.seal);

    while (is_valid && str_next(&rest, '\n', &line))
        is_valid = k.count < ETCD_KEYS_MAX && parse_line(line, &k.accepted[k.count++]);
    if (!is_valid)
        return err_set(err, ERR_INVALID, "store.key must have %u hex digits", 2 * AEAD_KEY_MAX);
    *out = k;
    return 0;
}

void etcd_key_format(const struct etcd_key *k, struct buf *out)
{
    for (size_t i = 0; i <= k->count; i++) {
        const struct aead_key *key = i == 0 ? &k->seal : &k->accepted[i - 1];

        hex_encode(out, key->bytes, key->size);
        buf_addc(out, '\n');
    }
}

int etcd_key_advance(struct etcd_key *k, enum etcd_key_stage stage, const struct aead_key *next,
                     struct err *err)
{
    bool is_newest = etcd_key_eq(k->count ? &k->accepted[k->count - 1] : &k->seal, next);

    if (stage == ETCD_KEY_ACCEPT) {
        if (!is_newest && k->count == ETCD_KEYS_MAX)
            return err_set(err, ERR_CONFLICT, "too many rotations were left unfinished");
        if (!is_newest && k->count == 0)
            k->accepted[k->count++] = k->seal;
        if (!is_newest)
            k->accepted[k->count++] = *next;
        return 0;
    }
    if (!is_newest || (stage == ETCD_KEY_FORGET && !etcd_key_eq(&k->seal, next)))
        return err_set(err, ERR_CONFLICT, "another rotation has begun meanwhile");
    k->seal = *next;
    if (stage == ETCD_KEY_FORGET)
        *k = (struct etcd_key){.seal = *next};
    return 0;
}
