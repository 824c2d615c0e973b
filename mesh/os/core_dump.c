#include "mesh/os/core_dump.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "mesh/base/str.h"
#include "mesh/os/log.h"

/* Set the soft limit as far as the hard one allows, and return it. */
static rlim_t set_limit(rlim_t bytes)
{
    struct rlimit limit = {0};

    (void)getrlimit(RLIMIT_CORE, &limit); /* neither call fails with valid arguments */
    limit.rlim_cur = MIN(bytes, limit.rlim_max);
    (void)setrlimit(RLIMIT_CORE, &limit);
    return limit.rlim_cur;
}

static bool may_be_piped(void)
{
    const int fd = open("/proc/sys/kernel/core_pattern", O_RDONLY | O_CLOEXEC);
    char first = 0;
    const bool is_known = fd >= 0 && read(fd, &first, 1) == 1;

    if (fd >= 0)
        close(fd);
    return !is_known || first == '|';
}

/* A dump that the kernel makes despite the limit, such as one to a socket, gets no mappings. */
static void exclude_memory(void)
{
    const int fd = open("/proc/self/coredump_filter", O_WRONLY | O_CLOEXEC);

    if (fd < 0)
        return; /* the kernel has no core dumps, or the process is not dumpable */
    if (write(fd, "0", 1) != 1)
        log_warn("cannot exclude memory from core dumps; only RLIMIT_CORE prevents them");
    close(fd);
}

void core_dump_forbid(void)
{
    /* For a pipe, as to systemd-coredump, the kernel ignores every limit but 1. */
    set_limit(may_be_piped() ? 1 : 0);
    exclude_memory();
}

void core_dump_configure(void)
{
    const struct str asked = str_from(getenv("WEFT_CORE_DUMPS"));

    if (!str_eq(asked, STR("1"))) {
        core_dump_forbid();
        if (asked.n > 0 && !str_eq(asked, STR("0")))
            log_warn("WEFT_CORE_DUMPS must be 0 or 1; core dumps stay off");
    } else if (set_limit(RLIM_INFINITY) == 0) {
        log_warn("WEFT_CORE_DUMPS is set, but the hard limit is 0: set LimitCORE=infinity");
    } else {
        log_warn("WEFT_CORE_DUMPS is set: a crash writes private keys to a core dump");
    }
}
