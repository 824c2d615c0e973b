/* POSIX threads on the scheduler. Mutexes and semaphores are libc's, but never block there. */
#include "test/sim/system/parts.h"

struct start {
    void *(*run)(void *arg);
    void *arg;
};

static void run_start(void *arg)
{
    const struct start s = *(struct start *)arg;

    sim_free(arg);
    s.run(s.arg);
}

int sim_pthread_create(pthread_t *id, const pthread_attr_t *attributes, void *(*run)(void *),
                       void *arg)
{
    struct start *s = sim_malloc(sizeof(*s));

    *s = (struct start){run, arg};
    *id = (pthread_t)thread_new(current->process, run_start, s);
    return 0;
}

int sim_pthread_join(pthread_t id, void **result)
{
    struct thread *t = (struct thread *)id;

    assert(!result);
    while (!t->has_ended)
        thread_wait_at(t, NEVER);
    return 0;
}

int sim_pthread_detach(pthread_t id)
{
    return 0;
}

pthread_t sim_pthread_self(void)
{
    return (pthread_t)current;
}

int sim_pthread_setname_np(pthread_t id, const char *name)
{
    return 0;
}

int sim_pthread_getcpuclockid(pthread_t id, clockid_t *clock)
{
    *clock = CLOCK_THREAD_CPUTIME_ID;
    return 0;
}

/* The product's destructors only free memory, and are not called. */
int sim_pthread_key_create(pthread_key_t *key, void (*destructor)(void *))
{
    assert(current->process->key_count < THREAD_KEYS_MAX);
    *key = current->process->key_count++;
    return 0;
}

void *sim_pthread_getspecific(pthread_key_t key)
{
    return (void *)(uintptr_t)current->keys[key];
}

int sim_pthread_setspecific(pthread_key_t key, const void *value)
{
    current->keys[key] = value;
    return 0;
}

int sim_pthread_mutex_lock(pthread_mutex_t *m)
{
    while (pthread_mutex_trylock(m))
        thread_wait_at(m, NEVER);
    return 0;
}

int sim_pthread_mutex_unlock(pthread_mutex_t *m)
{
    thread_wake(m);
    return pthread_mutex_unlock(m);
}

static int wait_unlocked(pthread_cond_t *c, pthread_mutex_t *m, int64_t until_us)
{
    bool is_woken;

    sim_pthread_mutex_unlock(m);
    is_woken = thread_wait_at(c, until_us);
    sim_pthread_mutex_lock(m);
    return is_woken ? 0 : ETIMEDOUT;
}

int sim_pthread_cond_wait(pthread_cond_t *c, pthread_mutex_t *m)
{
    return wait_unlocked(c, m, NEVER);
}

int sim_pthread_cond_timedwait(pthread_cond_t *c, pthread_mutex_t *m, const struct timespec *end)
{
    const struct timespec now = clock_read(CLOCK_MONOTONIC);

    return wait_unlocked(c, m, now_us + timespec_us(end) - timespec_us(&now));
}

int sim_pthread_cond_broadcast(pthread_cond_t *c)
{
    thread_wake(c);
    return 0;
}

int sim_pthread_cond_signal(pthread_cond_t *c)
{
    return sim_pthread_cond_broadcast(c);
}

int sim_sem_wait(sem_t *s)
{
    while (sem_trywait(s))
        thread_wait_at(s, NEVER);
    return 0;
}

int sim_sem_post(sem_t *s)
{
    thread_wake(s);
    return sem_post(s);
}

int sim_nanosleep(const struct timespec *time, struct timespec *left)
{
    thread_wait_at(NULL, now_us + timespec_us(time));
    return 0;
}

int sim_usleep(useconds_t us)
{
    thread_wait_at(NULL, now_us + us);
    return 0;
}
