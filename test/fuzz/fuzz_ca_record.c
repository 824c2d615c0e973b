/* The record of the certificate authority, as the store has it. What is accepted gives records that
 * are accepted in turn, through all stages. */
#include <stdlib.h>

#include "mesh/base/buf.h"
#include "pki/ca.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str record = {(const char *)data, size};
    struct buf next;
    struct err err;
    struct ca *ca = ca_open("/nonexistent", record, STR_NONE, &err);

    buf_init(&next, CA_RECORD_MAX);
    while (ca && ca_advance(ca, 1000, &next, &err) == 0) {
        if (ca_load(ca, buf_str(&next), &err))
            abort();
        buf_clear(&next);
    }
    buf_done(&next);
    ca_close(ca);
    return 0;
}
