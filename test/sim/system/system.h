/* A simulated operating system, in which the unchanged product runs on several hosts.
 *
 * Flow:      process_start() runs weft's main(), or a program of the test. Threads are coroutines:
 *            one runs until it waits, and the clock then jumps to the next that is due. The seed
 *            decides every delay and every random number, so it always gives the same run.
 * Isolation: sockets, signals and firewall rules exist only in memory. Each host's files are in a
 *            folder of its own. link.sh keeps the product from calling anything else.
 * Ownership: the system runs once in a real process, whose end frees it.
 * Limits:    IPv4 only. TCP has no flow control. Everybody is root. A thread is never preempted.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"

#define NEVER INT64_MAX

struct host;
struct process;

typedef int program_fn(int argc, char **argv);
typedef void thread_fn(void *arg);

struct system_options {
    uint64_t seed;
    const char *folder; /* empty, and without symbolic links in its path */
    bool prints_trace;
    program_fn *(*find_program)(const char *name); /* for the product's children; NULL: none */
};

/* Run `first` as a thread until it returns. Returns a digest of the trace and of all packets. */
uint64_t system_run(const struct system_options *o, thread_fn *first, void *arg);
__attribute__((noreturn)) void system_lacks(const char *what);
int64_t system_now_ms(void); /* since the start */
/* Let time pass in which nothing runs, as if all machines were suspended. */
void system_skip(int64_t ms);
uint64_t system_random(uint64_t bound);
void system_trace(const char *format, ...) PRINTF_LIKE(1, 2);

struct host *host_new(const char *name, const char *ip);
struct addr host_address(const struct host *h, uint16_t port);
/* While a host is cut off, all packets between it and other hosts are lost. */
void host_cut_off(struct host *h, bool is_cut_off);
/* For this time, the host's threads wait long for a processor. */
void host_overload(struct host *h, int64_t ms);
void host_write_file(const struct host *h, const char *path, const char *text);
void host_remove_file(const struct host *h, const char *path);
/* Replace all that `to` has by the files and folders of `from`, which may be absent. */
void host_copy_folder(const struct host *h, const char *from, const char *to);

program_fn product_main;

/* `argv` ends with NULL, and is copied. */
struct process *process_start(struct host *h, program_fn *program, const char *const *argv);
/* Start a process of the test that only runs this function. */
struct process *process_run(struct host *h, thread_fn *run, void *arg);
void process_signal(struct process *p, int number);
/* Returns the exit code, or -1 if the process still runs after this time. */
int process_wait(struct process *p, int64_t ms);
const char *process_output(const struct process *p); /* standard output and error */

/* Start a thread in the calling process. */
void thread_start(thread_fn *run, void *arg);
void thread_sleep(int64_t ms);
