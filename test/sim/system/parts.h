/* What the files of the simulated system share. Times are microseconds since its start. */
#pragma once

#include <limits.h>
#include <setjmp.h>

#include "mesh/base/list.h"
#include "test/sim/system/interfaces.h"
#include "test/sim/system/system.h"

#define DESCRIPTORS_MAX 1024
#define THREAD_KEYS_MAX 8
#define BUFFER_MAX      (64u << 20)
#define SECOND_US       INT64_C(1000000)

/* The body must not remove `x` from the list. */
#define EACH_LINKED(type, x, head)                                                                 \
    for (type *x = CONTAINER((head)->next, type, link); &x->link != (head);                        \
         x = CONTAINER(x->link.next, type, link))

struct host {
    struct list_node link;
    const char *name;
    struct addr address;
    bool is_cut_off;
    int64_t overloaded_until_us;
    uint16_t last_port;
    struct list_node sockets;
    struct capture_plan rules; /* the last plan, with only the lists that kernel.c reads */
    bool has_redirects;
};

struct process {
    struct list_node link;
    struct host *host;
    pid_t pid;
    program_fn *program;
    int argc;
    char **argv;
    int exit_code; /* -1 while it runs */
    bool is_stopped;
    int pending_signal;
    bool takes_signals;
    struct list_node threads;
    unsigned key_count;
    struct description *descriptors[DESCRIPTORS_MAX];
    char *variables; /* its copy of the product's; NULL in a process of the test */
    FILE *out, *errors;
    struct buf output;
    size_t traced_bytes;
};

/* Asked while other processes run, so it must not read the product's variables. */
typedef bool ready_fn(void *arg);

struct thread {
    struct list_node link; /* in its process */
    struct process *process;
    thread_fn *run;
    void *arg;
    jmp_buf context; /* while it waits */
    char *locals;    /* its copy of the thread-local variables; NULL in a process of the test */
    size_t slot;     /* of the scheduler */
    bool has_started, has_ended;
    ready_fn *is_ready;
    void *awaited;
    const void *keys[THREAD_KEYS_MAX];
};

/* What a descriptor refers to. It is the first member of a struct of its kind. */
struct description {
    const struct description_ops *ops;
    struct process *owner; /* NULL: it has no descriptor */
    unsigned references;
    bool is_blocking;
    int64_t timeout_us; /* of a blocking read; 0: none */
    int64_t expiry_us;  /* of a timer; 0: none */
};

/* Each member may be NULL. None blocks. */
struct description_ops {
    int (*poll)(struct description *d);
    ssize_t (*read)(struct description *d, void *p, size_t n);
    ssize_t (*write)(struct description *d, const void *p, size_t n);
    void (*close)(struct description *d); /* frees it */
};

static inline int fail_with(int error)
{
    errno = error;
    return -1;
}

/* ---- scheduler.c ---- */

extern struct system_options system_options;
extern struct thread *current;
extern int64_t now_us;

struct thread *thread_new(struct process *p, thread_fn *run, void *arg);
void thread_end(struct thread *t);
/* Wait until the condition holds, which process_notify() asks again. False: the time has come. */
bool thread_wait(ready_fn *is_ready, void *arg, int64_t until_us);
/* Wait for thread_wake() of this address in the same process. False: the time has come. */
bool thread_wait_at(void *address, int64_t until_us);
void thread_wake(const void *address);
void thread_resume_by(struct thread *t, int64_t at_us);
void process_notify(struct process *p); /* NULL is fine */
void system_digest(struct str bytes);

/* ---- image.c ---- */

void image_init(void);
char *image_new_variables(void);
char *image_new_locals(void);
void image_load(struct thread *t);
void image_forget(struct thread *t); /* it has ended */

/* ---- descriptors.c ---- */

/* Give `d` a descriptor in the calling process. */
int descriptor_add(struct description *d, const struct description_ops *ops, int flags);
/* Returns NULL, and sets errno, unless it is open and of that kind; `ops` NULL: of any. */
void *descriptor_find(int fd, const struct description_ops *ops);
void descriptor_close(struct process *p, int fd);
int description_poll(struct description *d);
void description_await_input(struct description *d); /* if it is blocking */
void gather(const struct iovec *parts, size_t count, struct buf *out);

/* ---- files.c, machine.c ---- */

/* Returns `out`, which gets the real path of a host's file. */
const char *host_path(const struct host *h, const char *path, char out[PATH_MAX]);
struct host *host_find(const struct addr *at);
struct timespec clock_read(clockid_t clock);
int64_t timespec_us(const struct timespec *t);
