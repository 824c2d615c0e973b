/* Runs the only worker of a proxy on the fuzzer's thread, which turns its loop. */
#pragma once

#include "test/fuzz/fuzz.h"

#include "proxy/worker/worker.h"

static struct worker *worker;

__typeof__(worker_start) __wrap_worker_start;
__typeof__(worker_join) __wrap_worker_join;

int __wrap_worker_start(struct worker *w, struct err *err)
{
    (void)err;
    CHECK(!worker);
    worker = w;
    w->rng = 1;
    return 0;
}

void __wrap_worker_join(struct worker *w)
{
    loop_turn(w->loop, 0);
    worker_stop(w);
    do
        loop_turn(w->loop, 0);
    while (!list_is_empty(&w->conns) || !list_is_empty(&w->upstreams));
    loop_turn(w->loop, 0);
    worker = NULL;
}
