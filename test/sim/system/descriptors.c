/* The table of descriptors, the calls that all kinds take, and the kinds that a loop needs. */
#include "test/sim/system/parts.h"

int descriptor_add(struct description *d, const struct description_ops *ops, int flags)
{
    struct process *p = current->process;
    int fd = 0;

    while (fd < DESCRIPTORS_MAX && p->descriptors[fd])
        fd++;
    assert(fd < DESCRIPTORS_MAX);
    d->ops = ops;
    d->owner = p;
    d->references++;
    d->is_blocking = !(flags & O_NONBLOCK);
    p->descriptors[fd] = d;
    return fd;
}

void *descriptor_find(int fd, const struct description_ops *ops)
{
    struct description *d =
        fd >= 0 && fd < DESCRIPTORS_MAX ? current->process->descriptors[fd] : NULL;

    if (d && (!ops || d->ops == ops))
        return d;
    errno = EBADF;
    return NULL;
}

void descriptor_close(struct process *p, int fd)
{
    struct description *d = p->descriptors[fd];

    p->descriptors[fd] = NULL;
    if (!d || --d->references > 0)
        return;
    d->owner = NULL;
    if (d->ops->close)
        d->ops->close(d);
    else
        sim_free(d);
}

int description_poll(struct description *d)
{
    return d->ops->poll ? d->ops->poll(d) : 0;
}

static bool has_input(void *d)
{
    return description_poll(d) & POLLIN;
}

void description_await_input(struct description *d)
{
    if (d->is_blocking)
        thread_wait(has_input, d, d->timeout_us ? now_us + d->timeout_us : NEVER);
}

void gather(const struct iovec *parts, size_t count, struct buf *out)
{
    buf_init(out, BUFFER_MAX);
    for (size_t i = 0; i < count; i++)
        buf_add(out, (struct str){parts[i].iov_base, parts[i].iov_len});
}

/* ---- calls ---- */

int sim_close(int fd)
{
    if (!descriptor_find(fd, NULL))
        return -1;
    descriptor_close(current->process, fd);
    return 0;
}

ssize_t sim_readv(int fd, const struct iovec *parts, int count)
{
    struct description *d = descriptor_find(fd, NULL);
    ssize_t sum = 0;

    if (!d)
        return -1;
    if (!d->ops->read)
        return fail_with(EAGAIN);
    description_await_input(d);
    for (int i = 0; i < count; i++) {
        const ssize_t n = d->ops->read(d, parts[i].iov_base, parts[i].iov_len);

        if (n < 0)
            return sum ? sum : -1;
        sum += n;
        if ((size_t)n < parts[i].iov_len)
            break;
    }
    return sum;
}

ssize_t sim_read(int fd, void *p, size_t n)
{
    return sim_readv(fd, &(struct iovec){p, n}, 1);
}

ssize_t sim_write(int fd, const void *p, size_t n)
{
    struct description *d = descriptor_find(fd, NULL);

    return d && d->ops->write ? d->ops->write(d, p, n) : fail_with(EBADF);
}

ssize_t sim_writev(int fd, const struct iovec *parts, int count)
{
    struct buf all;
    ssize_t n;

    gather(parts, (size_t)count, &all);
    n = sim_write(fd, all.p, all.n);
    buf_done(&all);
    return n;
}

/* Locks of records are always free: no history runs two servers on one host. */
int sim_fcntl(int fd, int command, ...)
{
    struct description *d = descriptor_find(fd, NULL);
    int result = 0;
    va_list ap;

    if (!d)
        return -1;
    va_start(ap, command);
    if (command == F_DUPFD_CLOEXEC)
        result = descriptor_add(d, d->ops, d->is_blocking ? 0 : O_NONBLOCK);
    else if (command == F_SETFL)
        d->is_blocking = !(va_arg(ap, int) & O_NONBLOCK);
    else if (command == F_GETLK || command == F_OFD_GETLK)
        va_arg(ap, struct flock *)->l_type = F_UNLCK;
    else if (command != F_SETLK && command != F_OFD_SETLK)
        system_lacks("this command of fcntl");
    va_end(ap);
    return result;
}

struct poll_call {
    const struct process *process;
    struct pollfd *fds;
    nfds_t count;
    int ready_count;
};

static bool poll_all(void *arg)
{
    struct poll_call *c = arg;

    c->ready_count = 0;
    for (struct pollfd *p = c->fds; p < c->fds + c->count; p++) {
        const int events = p->fd < 0 ? 0 : description_poll(c->process->descriptors[p->fd]);

        p->revents = (short)(events & (p->events | POLLERR | POLLHUP));
        c->ready_count += p->revents != 0;
    }
    return c->ready_count > 0;
}

int sim_poll(struct pollfd *fds, nfds_t count, int ms)
{
    struct poll_call c = {.process = current->process, .fds = fds, .count = count};

    thread_wait(poll_all, &c, ms < 0 ? NEVER : now_us + ms * INT64_C(1000));
    return c.ready_count;
}

/* Without a pipe, the proxy copies what it would splice. */
int sim_pipe2(int fds[2], int flags)
{
    return fail_with(ENFILE);
}

/* ---- eventfd ---- */

struct counter {
    struct description description;
    uint64_t value;
};

static int poll_counter(struct description *d)
{
    return ((struct counter *)d)->value ? POLLIN | POLLOUT : POLLOUT;
}

static ssize_t read_counter(struct description *d, void *p, size_t n)
{
    struct counter *c = (struct counter *)d;

    if (!c->value)
        return fail_with(EAGAIN);
    *(uint64_t *)p = c->value;
    c->value = 0;
    return sizeof(c->value);
}

static ssize_t write_counter(struct description *d, const void *p, size_t n)
{
    ((struct counter *)d)->value += *(const uint64_t *)p;
    process_notify(d->owner);
    return (ssize_t)n;
}

int sim_eventfd(unsigned value, int flags)
{
    static const struct description_ops ops = {
        .poll = poll_counter, .read = read_counter, .write = write_counter};
    struct counter *c = sim_calloc(1, sizeof(*c));

    c->value = value;
    return descriptor_add(&c->description, &ops, flags);
}

int sim_eventfd_read(int fd, eventfd_t *value)
{
    return sim_read(fd, value, sizeof(*value)) < 0 ? -1 : 0;
}

int sim_eventfd_write(int fd, eventfd_t value)
{
    return sim_write(fd, &value, sizeof(value)) < 0 ? -1 : 0;
}

/* ---- timerfd ---- */

static int poll_timer(struct description *d)
{
    return d->expiry_us && d->expiry_us <= now_us ? POLLIN : 0;
}

static const struct description_ops timer_ops = {.poll = poll_timer};

int sim_timerfd_create(clockid_t clock, int flags)
{
    return descriptor_add(sim_calloc(1, sizeof(struct description)), &timer_ops, flags);
}

int sim_timerfd_settime(int fd, int flags, const struct itimerspec *in, struct itimerspec *before)
{
    struct description *d = descriptor_find(fd, &timer_ops);

    assert(d && !flags && !before);
    d->expiry_us = now_us + timespec_us(&in->it_value);
    return 0;
}

/* ---- inotify, which reports nothing: no history changes a file that is watched ---- */

int sim_inotify_init1(int flags)
{
    static const struct description_ops ops;

    return descriptor_add(sim_calloc(1, sizeof(struct description)), &ops, flags);
}

int sim_inotify_add_watch(int fd, const char *path, uint32_t mask)
{
    return 1;
}

int sim_inotify_rm_watch(int fd, int watch)
{
    return 0;
}
