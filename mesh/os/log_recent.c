#include "mesh/os/log_recent.h"

#include <pthread.h>

static struct {
    pthread_mutex_t lock;
    uint64_t total; /* of the bytes that were ever added */
    char ring[LOG_RECENT_BYTES];
} recent = {.lock = PTHREAD_MUTEX_INITIALIZER};

void log_recent_add(struct str line)
{
    if (pthread_mutex_trylock(&recent.lock) != 0)
        return;
    for (size_t i = 0; i < line.n; i++)
        recent.ring[recent.total++ % LOG_RECENT_BYTES] = line.p[i];
    pthread_mutex_unlock(&recent.lock);
}

void log_recent_write(struct buf *out)
{
    uint64_t at = 0;

    pthread_mutex_lock(&recent.lock);
    if (recent.total > LOG_RECENT_BYTES) {
        /* The start of the oldest line has been overwritten. */
        at = recent.total - LOG_RECENT_BYTES;
        while (at < recent.total && recent.ring[at++ % LOG_RECENT_BYTES] != '\n')
            ;
    }
    for (; at < recent.total; at++)
        buf_addc(out, recent.ring[at % LOG_RECENT_BYTES]);
    pthread_mutex_unlock(&recent.lock);
}
