/* Processes: their start, output, signals and end. */
#include "test/sim/system/parts.h"

static struct list_node processes = {&processes, &processes};
static pid_t last_pid = 100;

/* ---- standard streams ---- */

static int poll_output(struct description *d)
{
    return POLLOUT;
}

static ssize_t write_output(struct description *d, const void *bytes, size_t n)
{
    struct process *p = d->owner;
    const char *line, *end;

    buf_add(&p->output, (struct str){bytes, n});
    for (line = buf_cstr(&p->output) + p->traced_bytes; (end = strchr(line, '\n')); line = end + 1)
        system_trace("%s[%d]: %.*s", p->host->name, p->pid, (int)(end - line), line);
    p->traced_bytes = (size_t)(line - buf_cstr(&p->output));
    return (ssize_t)n;
}

static const struct description_ops output_ops = {.poll = poll_output, .write = write_output};

const char *process_output(const struct process *p)
{
    return buf_cstr(&p->output);
}

/* ---- start and end ---- */

static struct process *process_new(struct host *h)
{
    struct process *p = sim_malloc(sizeof(*p));

    *p = (struct process){.host = h, .pid = ++last_pid, .exit_code = -1};
    list_init(&p->threads);
    buf_init(&p->output, BUFFER_MAX);
    list_push(&processes, &p->link);
    return p;
}

static void end_process(struct process *p, int exit_code)
{
    p->exit_code = exit_code;
    while (!list_is_empty(&p->threads))
        thread_end(CONTAINER(p->threads.next, struct thread, link));
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++)
        descriptor_close(p, fd);
    EACH_LINKED (struct process, other, &processes)
        process_notify(other);
}

static void run_program(void *arg)
{
    struct process *p = arg;
    struct description *streams = sim_calloc(1, sizeof(*streams));
    int exit_code;

    for (int fd = 0; fd <= STDERR_FILENO; fd++)
        descriptor_add(streams, &output_ops, 0);
    exit_code = p->program(p->argc, p->argv);
    if (p->variables)
        (void)fflush(stdout);
    end_process(p, exit_code);
}

struct process *process_start(struct host *h, program_fn *program, const char *const *argv)
{
    struct process *p = process_new(h);

    while (argv[p->argc])
        p->argc++;
    p->argv = sim_calloc((size_t)p->argc + 1, sizeof(*p->argv));
    for (int i = 0; i < p->argc; i++)
        p->argv[i] = str_dup(str_from(argv[i]));
    p->program = program;
    if (program == product_main)
        p->variables = image_new_variables();
    thread_new(p, run_program, p);
    return p;
}

struct process *process_run(struct host *h, thread_fn *run, void *arg)
{
    struct process *p = process_new(h);

    thread_new(p, run, arg);
    return p;
}

static bool has_ended(void *arg)
{
    const struct process *p = arg;

    return p->exit_code >= 0;
}

int process_wait(struct process *p, int64_t ms)
{
    thread_wait(has_ended, p, now_us + ms * 1000);
    return p->exit_code;
}

pid_t sim_getpid(void)
{
    return current->process->pid;
}

/* ---- signals ---- */

void process_signal(struct process *p, int number)
{
    if (has_ended(p))
        return;
    if (number == SIGSTOP || number == SIGCONT)
        p->is_stopped = number == SIGSTOP;
    else if (number == SIGKILL || !p->takes_signals)
        end_process(p, 128 + number);
    else
        p->pending_signal = number;
    process_notify(p);
}

/* The product only asks whether a process exists. */
int sim_kill(pid_t pid, int number)
{
    assert(number == 0);
    EACH_LINKED (struct process, p, &processes) {
        if (p->pid == pid && !has_ended(p))
            return 0;
    }
    return fail_with(ESRCH);
}

static int poll_signals(struct description *d)
{
    return d->owner->pending_signal ? POLLIN : 0;
}

static ssize_t read_signal(struct description *d, void *p, size_t n)
{
    const struct signalfd_siginfo info = {.ssi_signo = (uint32_t)d->owner->pending_signal};

    if (!info.ssi_signo)
        return fail_with(EAGAIN);
    d->owner->pending_signal = 0;
    memcpy(p, &info, sizeof(info));
    return sizeof(info);
}

int sim_signalfd(int fd, const sigset_t *set, int flags)
{
    static const struct description_ops ops = {.poll = poll_signals, .read = read_signal};

    current->process->takes_signals = true;
    return descriptor_add(sim_calloc(1, sizeof(struct description)), &ops, flags);
}

/* ---- children of the product ---- */

bool sim_spawn_finds(const char *program)
{
    return system_options.find_program(program) != NULL;
}

static struct process *start_child(const struct spawn *s, struct err *err)
{
    const char *path = s->path ? s->path : s->argv[0];
    program_fn *program =
        strcmp(path, SPAWN_SELF) == 0 ? product_main : system_options.find_program(path);

    if (program)
        return process_start(current->process->host, program, s->argv);
    errno = ENOENT;
    (void)err_errno(err, ERR_MISSING, "cannot run %s", path);
    return NULL;
}

int sim_spawn_start(const struct spawn *s, pid_t *pid, struct err *err)
{
    const struct process *p = start_child(s, err);

    if (p)
        *pid = p->pid;
    return p ? 0 : -1;
}

/* Only the daily backup needs this, which writes to a file. So all output counts as errors. */
int sim_spawn_run(const struct spawn *s, int64_t timeout_ms, struct buf *out, struct buf *errors,
                  int *status, struct err *err)
{
    const struct process *p = start_child(s, err);

    if (!p)
        return -1;
    sim_waitpid(p->pid, status, 0);
    if (errors)
        buf_add(errors, buf_str(&p->output));
    return 0;
}

pid_t sim_waitpid(pid_t pid, int *status, int flags)
{
    EACH_LINKED (struct process, p, &processes) {
        if (p->pid != pid)
            continue;
        if (!thread_wait(has_ended, p, (flags & WNOHANG) ? now_us : NEVER))
            return 0;
        *status = W_EXITCODE(p->exit_code, 0);
        return pid;
    }
    return fail_with(ECHILD);
}
