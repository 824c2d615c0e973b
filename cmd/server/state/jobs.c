#include "cmd/server/state/jobs.h"

static void start(struct job *job)
{
    job->is_running = true;
    job->start(job->arg);
}

static void stop(struct job *job)
{
    job->is_running = false;
    if (job->stop)
        job->stop(job->arg);
}

void jobs_add(struct jobs *all, struct job *job)
{
    struct job **end = &all->first;

    while (*end)
        end = &(*end)->next;
    job->next = NULL;
    job->is_running = false;
    *end = job;
    if (!all->is_follower)
        start(job);
}

void jobs_remove(struct jobs *all, struct job *job)
{
    struct job **at = &all->first;

    while (*at && *at != job)
        at = &(*at)->next;
    if (!*at)
        return;
    *at = job->next;
    if (job->is_running)
        stop(job);
}

static struct job *last_running(const struct jobs *all)
{
    struct job *last = NULL;

    for (struct job *job = all->first; job; job = job->next) {
        if (job->is_running)
            last = job;
    }
    return last;
}

void jobs_set_writer(struct jobs *all, bool is_writer)
{
    struct job *job;

    all->is_follower = !is_writer;
    /* A commit of a job that starts can reveal that the role is lost again. */
    for (job = all->first; job && !all->is_follower; job = job->next) {
        if (!job->is_running)
            start(job);
    }
    while (all->is_follower && (job = last_running(all)))
        stop(job);
}
