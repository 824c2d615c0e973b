#include "mesh/os/offload.h"

#include <fcntl.h>
#include <semaphore.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/loop.h"
#include "test/test.h"

#define LONG_MS 60000

/* Work that waits until the test lets it end. */
struct gate {
    sem_t open, released;
    unsigned done_count;
    bool has_data;
    struct err failure;
};

static void work(void *data)
{
    sem_wait(&((struct gate *)data)->open);
}

static void release(void *data)
{
    sem_post(&((struct gate *)data)->released);
}

static void on_done(void *owner, void *data, const struct err *failure)
{
    struct gate *g = owner;

    g->done_count++;
    g->has_data = data == g;
    if (failure)
        g->failure = *failure;
}

static struct offload_job job_of(struct gate *g, const char *subject, bool is_open)
{
    *g = (struct gate){0};
    sem_init(&g->open, 0, is_open);
    sem_init(&g->released, 0, 0);
    return (struct offload_job){str_from(subject), g, work, release};
}

static struct offload *start(struct loop *l, struct gate *g, const char *subject, bool is_open)
{
    const struct offload_job job = job_of(g, subject, is_open);

    return offload_start(l, &job, LONG_MS, on_done, g);
}

static void await_done(struct loop *l, const struct gate *g)
{
    while (g->done_count == 0)
        loop_turn(l, LONG_MS);
}

static struct loop *new_loop(void)
{
    struct err err;

    return loop_new(&err);
}

TEST(the_result_comes_on_the_loop_and_is_then_released)
{
    struct loop *l = new_loop();
    struct gate g;

    (void)start(l, &g, "a", false);
    loop_turn(l, 0);
    CHECK_INT(g.done_count, 0);
    sem_post(&g.open);
    await_done(l, &g);
    CHECK(g.has_data && g.failure.code == ERR_NONE);
    CHECK_INT(sem_trywait(&g.released), 0);
    CHECK_INT(loop_timers(l), 0);
    loop_free(l);
}

TEST(late_work_fails_its_subject_until_it_ends_and_outlives_the_loop)
{
    struct loop *l = new_loop();
    struct gate late, again, other;

    (void)start(l, &late, "a", false);
    loop_advance(l, LONG_MS);
    await_done(l, &late);
    CHECK(!late.has_data);
    CHECK_TEXT(late.failure.text, "a does not answer within 60000 ms");

    (void)start(l, &again, "a", true);
    (void)start(l, &other, "b", true);
    await_done(l, &again);
    await_done(l, &other);
    CHECK_TEXT(again.failure.text, "a does not answer");
    CHECK(other.has_data);

    loop_free(l);
    CHECK_INT(sem_trywait(&late.released), -1);
    sem_post(&late.open);
    sem_wait(&late.released);
    CHECK_INT(late.done_count, 1);

    l = new_loop();
    (void)start(l, &again, "a", true);
    await_done(l, &again);
    CHECK(again.has_data);
    loop_free(l);
}

TEST(a_job_can_be_cancelled_or_hurried_at_any_moment)
{
    for (unsigned i = 0; i < 600; i++) {
        struct loop *l = new_loop();
        struct gate g;
        struct offload *o = start(l, &g, "a", true);

        if (i % 3 == 1)
            loop_turn(l, 0);
        if (i % 3 == 2) {
            offload_hurry(o, LONG_MS);
            CHECK(g.has_data);
        }
        if (g.done_count == 0)
            offload_cancel(o);
        loop_free(l);
        sem_wait(&g.released);
        CHECK_INT(sem_trywait(&g.released), -1);
        CHECK(g.done_count <= (i % 3 > 0));
    }
}

TEST(the_number_of_threads_is_limited)
{
    static struct gate gates[OFFLOAD_THREADS_MAX + 1];
    struct loop *l = new_loop();

    for (size_t i = 0; i < COUNT(gates); i++)
        (void)start(l, &gates[i], "a", false);
    await_done(l, &gates[OFFLOAD_THREADS_MAX]);
    CHECK_INT(gates[OFFLOAD_THREADS_MAX].failure.code, ERR_LIMIT);
    for (size_t i = 0; i < OFFLOAD_THREADS_MAX; i++) {
        sem_post(&gates[i].open);
        await_done(l, &gates[i]);
        CHECK(gates[i].has_data);
    }
    loop_free(l);
}

TEST(a_call_without_a_loop_returns_its_data_or_gives_it_up)
{
    struct gate g;
    struct offload_job job = job_of(&g, "a", true);
    struct err err;

    CHECK_INT(offload_call(&job, LONG_MS, &err), 0);
    CHECK_INT(sem_trywait(&g.released), -1);
    CHECK_INT(offload_call(&job, 1, &err), -1);
    CHECK_INT(err.code, ERR_IO);
    sem_post(&g.open);
    sem_wait(&g.released);
}

TEST(a_pipe_without_a_writer_is_refused_at_once)
{
    char folder[] = "/tmp/weft-pipe-XXXXXX", path[64];
    struct buf text;
    struct err err;

    CHECK(mkdtemp(folder));
    CHECK(snprintf(path, sizeof(path), "%s/ca.pem", folder) > 0);
    CHECK_INT(mkfifo(path, 0600), 0);
    buf_init(&text, 16);
    CHECK_INT(file_read(path, &text, &err), -1);
    CHECK(strstr(err.text, "is a pipe"));
    CHECK_INT(file_open_within(path, O_WRONLY, 0, &err), -1);
    CHECK(unlink(path) == 0 && rmdir(folder) == 0);
}
