/* A packet that is accepted, alone or from the packet log, has two addresses of one family. */
#include <stdlib.h>
#include <string.h>

#include "mesh/os/packet_log.h"
#include "mesh/os/syn_queue.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check(void *unused, const struct logged_packet *p)
{
    (void)unused;
    if (p->from.family != p->to.family || (p->to.family != 4 && p->to.family != 6))
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *aligned = malloc(size + 1);
    struct logged_packet p;

    if (!aligned)
        abort();
    memcpy(aligned, data, size);
    if (syn_parse((struct str){aligned, size}, &p.from, &p.to))
        check(NULL, &p);
    packet_log_parse((struct str){aligned, size}, check, NULL);
    free(aligned);
    return 0;
}
