/* The clock, and the order in which threads run. They change by _longjmp, because swapcontext makes
 * a system call. The fortified version would refuse to jump between stacks. */
#undef _FORTIFY_SOURCE
#include <ucontext.h>

#include "mesh/base/random.h"
#include "mesh/base/xxh64.h"
#include "test/sim/system/parts.h"

#define THREADS_MAX 1024
#define STACK_BYTES (2u << 20)
#define GUARD_BYTES (64u << 10)
#define STACKS_AT   UINT64_C(0x3000000000) /* fixed, like the heap */
#define TURN_US     5 /* that each turn of a thread takes, so that a busy one cannot stop the clock */

struct system_options system_options;
struct thread *current;
int64_t now_us;

static struct {
    struct thread *thread;
    int64_t due_us;
} slots[THREADS_MAX];
static size_t slot_count;
static jmp_buf scheduler;
static uint64_t random_state, digest;

uint64_t system_random(uint64_t bound)
{
    return random_next(&random_state) % bound;
}

int64_t system_now_ms(void)
{
    return now_us / 1000;
}

void system_skip(int64_t ms)
{
    now_us += ms * 1000;
}

void system_digest(struct str bytes)
{
    digest = xxh64(bytes, digest + (uint64_t)now_us);
}

void system_trace(const char *format, ...)
{
    char line[2048];
    va_list ap;

    va_start(ap, format);
    (void)vsnprintf(line, sizeof(line), format, ap);
    va_end(ap);
    system_digest(str_from(line));
    if (system_options.prints_trace)
        dprintf(STDOUT_FILENO, "%9.3f %s\n", (double)now_us / SECOND_US, line);
}

void system_lacks(const char *what)
{
    dprintf(STDERR_FILENO,
            "%s is not simulated: see interfaces.h and unchanged.txt in test/sim/system\n", what);
    abort();
}

/* A thread usually runs soon after it could. A long delay lets several events meet in one turn. */
static int64_t draw_delay_us(const struct thread *t)
{
    if (t->process->host && now_us < t->process->host->overloaded_until_us)
        return (int64_t)system_random(150000);
    return (int64_t)system_random(system_random(32) == 0 ? 20000 : 200);
}

void thread_resume_by(struct thread *t, int64_t at_us)
{
    slots[t->slot].due_us = MIN(slots[t->slot].due_us, at_us);
}

static void make_ready(struct thread *t)
{
    t->is_ready = NULL;
    t->awaited = NULL;
    thread_resume_by(t, now_us + draw_delay_us(t));
}

static void suspend(ready_fn *is_ready, void *awaited, int64_t until_us)
{
    const int error = errno;

    current->is_ready = is_ready;
    current->awaited = awaited;
    if (until_us != NEVER)
        thread_resume_by(current, until_us + draw_delay_us(current));
    if (!_setjmp(current->context))
        _longjmp(scheduler, 1);
    current->is_ready = NULL;
    current->awaited = NULL;
    errno = error;
}

bool thread_wait(ready_fn *is_ready, void *arg, int64_t until_us)
{
    while (!is_ready(arg)) {
        if (now_us >= until_us)
            return false;
        suspend(is_ready, arg, until_us);
    }
    return true;
}

bool thread_wait_at(void *address, int64_t until_us)
{
    suspend(NULL, address, until_us);
    return now_us < until_us;
}

void thread_sleep(int64_t ms)
{
    suspend(NULL, NULL, ms == NEVER ? NEVER : now_us + ms * 1000);
}

void thread_wake(const void *address)
{
    EACH_LINKED (struct thread, t, &current->process->threads) {
        if (!t->is_ready && t->awaited == address)
            make_ready(t);
    }
}

void process_notify(struct process *p)
{
    if (!p)
        return;
    EACH_LINKED (struct thread, t, &p->threads) {
        if (t->is_ready && t->is_ready(t->awaited))
            make_ready(t);
    }
}

static void run_thread(void)
{
    current->run(current->arg);
    thread_wake(current);
    thread_end(current);
    _longjmp(scheduler, 1);
}

static char *stack_of(size_t slot)
{
    return (char *)(STACKS_AT + slot * (STACK_BYTES + GUARD_BYTES));
}

static size_t find_slot(void)
{
    void *stack;

    for (size_t i = 0; i < slot_count; i++) {
        if (!slots[i].thread)
            return i;
    }
    assert(slot_count < THREADS_MAX);
    stack = mmap(stack_of(slot_count), STACK_BYTES, PROT_READ | PROT_WRITE,
                 MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    assert(stack == stack_of(slot_count));
    return slot_count++;
}

static void enter_current(void)
{
    ucontext_t start;

    if (current->has_started)
        _longjmp(current->context, 1);
    current->has_started = true;
    getcontext(&start);
    start.uc_stack = (stack_t){.ss_sp = stack_of(current->slot), .ss_size = STACK_BYTES};
    start.uc_link = NULL;
    makecontext(&start, run_thread, 0);
    setcontext(&start);
}

struct thread *thread_new(struct process *p, thread_fn *run, void *arg)
{
    struct thread *t = sim_malloc(sizeof(*t));

    *t = (struct thread){.process = p,
                         .run = run,
                         .arg = arg,
                         .slot = find_slot(),
                         .locals = p->variables ? image_new_locals() : NULL};
    list_push(&p->threads, &t->link);
    slots[t->slot].thread = t;
    slots[t->slot].due_us = now_us + draw_delay_us(t);
    return t;
}

void thread_start(thread_fn *run, void *arg)
{
    thread_new(current->process, run, arg);
}

/* The struct stays, for pthread_join. */
void thread_end(struct thread *t)
{
    t->has_ended = true;
    list_remove(&t->link);
    image_forget(t);
    slots[t->slot].thread = NULL;
    slots[t->slot].due_us = NEVER;
}

static void run_next(void)
{
    int64_t due_us = NEVER;

    for (size_t i = 0; i < slot_count; i++) {
        if (slots[i].due_us < due_us && !slots[i].thread->process->is_stopped) {
            due_us = slots[i].due_us;
            current = slots[i].thread;
        }
    }
    assert(due_us != NEVER);
    now_us = MAX(now_us + TURN_US, due_us);
    slots[current->slot].due_us = NEVER;
    image_load(current);
    if (!_setjmp(scheduler))
        enter_current();
}

uint64_t system_run(const struct system_options *o, thread_fn *first, void *arg)
{
    const struct process *p;

    system_options = *o;
    random_state = o->seed;
    image_init();
    p = process_run(NULL, first, arg);
    while (!list_is_empty(&p->threads))
        run_next();
    return digest;
}
