#include "proxy/wire/budget.h"

#include "mesh/base/limits.h"
#include "proxy/wire/io_parts.h"

#define SMALL_BYTES (32u << 20)

static _Thread_local struct budget *current;

void budget_init(struct budget *b, struct task *task)
{
    *b = (struct budget){.limit = SIZE_MAX / 2, .task = task};
    list_init(&b->paused);
}

void budget_enter(struct budget *b)
{
    current = b;
}

void budget_leave(struct budget *b)
{
    if (current == b)
        current = NULL;
}

size_t budget_used(const struct budget *b)
{
    size_t held = bytes_pool_held();

    return held - MIN(held, b->exempt);
}

bool budget_is_ample(void)
{
    return !current || bytes_pool_held() < current->limit / 8;
}

bool budget_is_tight(void)
{
    return current && bytes_pool_held() >= current->limit / 4;
}

bool budget_is_small(void)
{
    return current && (current->limit < SMALL_BYTES || budget_is_tight());
}

size_t budget_mark(void)
{
    return budget_is_tight() ? BUDGET_TIGHT_BYTES : LIMIT_STREAM_HIGH;
}

size_t budget_unpromised(void)
{
    if (!current)
        return SIZE_MAX;
    return budget_is_tight() ? 0 : current->limit / 2 - MIN(current->limit / 2, current->promised);
}

void budget_promise(size_t bytes)
{
    if (current)
        current->promised += bytes;
}

void budget_release(size_t bytes)
{
    if (current)
        current->promised -= MIN(current->promised, bytes);
}

/* Short messages get a quarter more, so that other services keep answering. */
bool budget_admits(struct io *io)
{
    struct budget *b = current;
    size_t used = b ? budget_used(b) : 0;

    if (!b || used < b->limit)
        return true;
    task_wake(b->task, BUDGET_NOTE_FULL);
    if (!io->reads_much && used < b->limit + b->limit / 4)
        return true;
    if (list_is_empty(&io->paused))
        list_push(&b->paused, &io->paused);
    return false;
}

void budget_resume(struct budget *b)
{
    for (size_t used = budget_used(b); used < b->limit && !list_is_empty(&b->paused);
         used += BUDGET_TIGHT_BYTES)
        io_resume(CONTAINER(b->paused.next, struct io, paused));
}
