#include "mesh/os/news.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <sys/eventfd.h>

/* Like the list of problems, this belongs to the process. */
static int fd = -1;
static atomic_bool is_awaited;

void news_announce(void)
{
    if (atomic_exchange(&is_awaited, false))
        (void)eventfd_write(fd, 1); /* the counter cannot be full */
}

int news_fd(void)
{
    if (fd < 0)
        fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return fd;
}

void news_await(void)
{
    eventfd_t ignored;

    if (fd < 0)
        return;
    (void)eventfd_read(fd, &ignored);         /* it may be empty */
    (void)atomic_exchange(&is_awaited, true); /* unlike a store, this sees earlier changes */
}
