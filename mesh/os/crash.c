#include "mesh/os/crash.h"

#include <link.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <unwind.h>

#include "mesh/base/str.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/log_output.h"

#define STACK_BYTES (128u << 10) /* for three nested signals; untouched until then */
/* Limit (Telemetry): Frames in the line of a crash. If exceeded: The outer ones are left out. */
#define FRAMES_MAX 48u
/* Limit (Telemetry): Shared libraries that the line of a crash can name.
 * If exceeded: Frames in further ones are `unknown`. */
#define SEGMENTS_MAX   64u
#define BUILD_ID_BYTES 32u

static const struct {
    int number;
    const char *name;
} fatal_signals[] = {
    {SIGSEGV, "SIGSEGV"}, {SIGBUS, "SIGBUS"},   {SIGILL, "SIGILL"}, {SIGFPE, "SIGFPE"},
    {SIGABRT, "SIGABRT"}, {SIGTRAP, "SIGTRAP"}, {SIGSYS, "SIGSYS"},
};

/* The code of the program or of a shared library. */
struct segment {
    uintptr_t base, start, end;
    char library[32]; /* empty for the program */
};

/* Constant after crash_install(). */
static struct {
    const char *name;
    bool logs_to_journal;
    char build_id[2 * BUILD_ID_BYTES + 1];
    struct segment segments[SEGMENTS_MAX];
    size_t segment_count;
    sigset_t signals;
    pthread_key_t stack_key;
} process;

static struct {
    atomic_long thread; /* the one that reports; 0 before a crash */
    atomic_bool is_writing;
    int signal;
    unsigned frames;
    char line[CRASH_LINE_BYTES];
    size_t size;
} report;

/* ---- the line ---- */

/* Append the whole text or nothing. For strings and integers, vsnprintf needs no lock or heap. */
PRINTF_LIKE(1, 2) static void append(const char *fmt, ...)
{
    const size_t room = sizeof(report.line) - report.size;
    va_list ap;
    int n;

    va_start(ap, fmt);
    n = vsnprintf(report.line + report.size, room, fmt, ap);
    va_end(ap);
    if (n > 0 && (size_t)n < room)
        report.size += (size_t)n;
}

static void append_head(const siginfo_t *info)
{
    char thread[16] = "";

    (void)prctl(PR_GET_NAME, thread);
    append("ERROR %s crashed", process.name);
    for (size_t i = 0; i < COUNT(fatal_signals); i++) {
        if (fatal_signals[i].number == info->si_signo)
            append(" signal=%s", fatal_signals[i].name);
    }
    if (info->si_code > 0)
        append(" sender=kernel");
    else
        append(" sender=%s", info->si_pid == getpid() ? "self" : "other");
    append(" thread=%s time=%lld version=%s build=%s stack:", thread, (long long)time(NULL),
           WEFT_VERSION, process.build_id[0] ? process.build_id : "unknown");
}

/* An address outside the code is not printed: on a corrupt stack it may be part of a key. */
static void append_address(uintptr_t at)
{
    for (size_t i = 0; i < process.segment_count; i++) {
        const struct segment *s = &process.segments[i];

        if (at >= s->start && at < s->end) {
            append(" %s%s%lx", s->library, s->library[0] ? "+" : "0x", at - s->base);
            return;
        }
    }
    append(" unknown");
}

/* Skips the handler's frames. A return address is moved back into its call, for the right line. */
static _Unwind_Reason_Code append_frame(struct _Unwind_Context *frame, void *unused)
{
    int is_interrupted = 0;
    const uintptr_t at = _Unwind_GetIPInfo(frame, &is_interrupted);

    (void)unused;
    if (at && (is_interrupted || report.frames > 0)) {
        append_address(is_interrupted ? at : at - 1);
        report.frames++;
    }
    return report.frames < FRAMES_MAX ? _URC_NO_REASON : _URC_END_OF_STACK;
}

/* After a call through a bad pointer there is no code to unwind, so begin at the caller. */
static void skip_bad_call(mcontext_t *registers, uintptr_t fault)
{
#if defined(__x86_64__)
    greg_t *r = registers->gregs;

    if ((uintptr_t)r[REG_RIP] == fault) {
        append_address(fault);
        r[REG_RIP] = *(const greg_t *)r[REG_RSP] - 1;
        r[REG_RSP] += (greg_t)sizeof(greg_t);
    }
#elif defined(__aarch64__)
    if (registers->pc == fault) {
        append_address(fault);
        registers->pc = registers->regs[30] - 1;
    }
#else
    (void)registers, (void)fault;
#endif
}

static void append_stack(const siginfo_t *info, ucontext_t *interrupted)
{
    const mcontext_t registers = interrupted->uc_mcontext;

    if (info->si_signo == SIGSEGV && info->si_code > 0)
        skip_bad_call(&interrupted->uc_mcontext, (uintptr_t)info->si_addr);
    (void)_Unwind_Backtrace(append_frame, NULL);
    interrupted->uc_mcontext = registers; /* for a core dump */
}

static void write_line(void)
{
    const struct str line = {report.line, report.size};
    char text[sizeof(report.line) + sizeof("<3>\n")];

    crash_record_crashed(line);
    (void)snprintf(text, sizeof(text), "%s%.*s\n", process.logs_to_journal ? "<3>" : "",
                   STR_ARG(line));
    (void)!write(STDERR_FILENO, text, strlen(text));
}

/* ---- handlers ---- */

static void unblock(int number)
{
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, number);
    (void)pthread_sigmask(SIG_UNBLOCK, &set, NULL);
}

_Noreturn static void die(int number)
{
    (void)signal(number, SIG_DFL);
    unblock(number);
    (void)raise(number);
    _exit(128 + number); /* the first process of a container ignores its own signals */
}

/* Write the line as far as it is, unless that has been tried, and end the process. */
_Noreturn static void finish(void)
{
    if (!atomic_exchange(&report.is_writing, true)) {
        (void)alarm(CRASH_STEP_S);
        write_line();
    }
    die(report.signal);
}

static void on_timeout(int number)
{
    (void)number;
    finish();
}

static void on_crash(int number, siginfo_t *info, void *interrupted)
{
    const struct sigaction timeout = {.sa_handler = on_timeout,
                                      .sa_flags = SA_NODEFER | SA_ONSTACK};
    const long self = syscall(SYS_gettid);
    long first = 0;

    if (atomic_compare_exchange_strong(&report.thread, &first, self)) {
        report.signal = number;
        (void)sigaction(SIGALRM, &timeout, NULL);
        unblock(SIGALRM);
        (void)alarm(CRASH_STEP_S);
        append_head(info);
        append_stack(info, interrupted);
    }
    while (first && first != self)
        (void)pause();
    finish();
}

/* A request to stop is no crash, even if the daemon does not read that signal, or not yet. */
static void on_stop(int number)
{
    crash_record_close();
    die(number);
}

/* ---- installation ---- */

static void read_build_id(const char *notes, size_t size, size_t alignment)
{
    ElfW(Nhdr) note;

    for (size_t at = 0; at + sizeof(note) <= size;) {
        const char *owner = notes + at + sizeof(note);
        size_t value;

        memcpy(&note, notes + at, sizeof(note));
        value = (at + sizeof(note) + note.n_namesz + alignment - 1) & ~(alignment - 1);
        at = (value + note.n_descsz + alignment - 1) & ~(alignment - 1);
        if (at > size || note.n_type != NT_GNU_BUILD_ID || strcmp(owner, ELF_NOTE_GNU) != 0)
            continue;
        for (size_t i = 0; i < MIN(note.n_descsz, BUILD_ID_BYTES); i++)
            (void)snprintf(process.build_id + 2 * i, 3, "%02x", (uint8_t)notes[value + i]);
    }
}

static int read_object(struct dl_phdr_info *object, size_t size, void *unused)
{
    const bool is_program = process.segment_count == 0; /* it comes first */

    (void)size, (void)unused;
    for (size_t i = 0; i < object->dlpi_phnum && process.segment_count < SEGMENTS_MAX; i++) {
        const ElfW(Phdr) *h = &object->dlpi_phdr[i];
        const uintptr_t start = object->dlpi_addr + h->p_vaddr;
        struct segment *s = &process.segments[process.segment_count];

        if (h->p_type == PT_NOTE && is_program)
            read_build_id((const char *)start, h->p_memsz, MAX(h->p_align, 4u));
        if (h->p_type != PT_LOAD || !(h->p_flags & PF_X))
            continue;
        *s = (struct segment){.base = object->dlpi_addr, .start = start, .end = start + h->p_memsz};
        if (!is_program)
            str_fit(s->library, sizeof(s->library), str_from(basename(object->dlpi_name)));
        process.segment_count++;
    }
    return 0;
}

static void free_stack(void *stack)
{
    if (sigaltstack(&(stack_t){.ss_flags = SS_DISABLE}, NULL) == 0)
        (void)munmap(stack, STACK_BYTES);
}

void crash_prepare_thread(void)
{
    stack_t current;
    void *stack;

    if (!process.name)
        return;
    (void)pthread_sigmask(SIG_UNBLOCK, &process.signals, NULL);
    if (sigaltstack(NULL, &current) || !(current.ss_flags & SS_DISABLE))
        return;
    stack = mmap(NULL, STACK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK,
                 -1, 0);
    if (stack == MAP_FAILED)
        return; /* only a stack overflow then goes without a line */
    if (sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = STACK_BYTES}, NULL) ||
        pthread_setspecific(process.stack_key, stack))
        free_stack(stack);
}

static void catch_if_default(int number, const struct sigaction *action)
{
    struct sigaction before;

    if (sigaction(number, NULL, &before) == 0 && before.sa_handler == SIG_DFL)
        (void)sigaction(number, action, NULL);
}

void crash_install(const char *program)
{
    static const int stop_signals[] = {SIGTERM, SIGINT, SIGHUP, SIGQUIT};
    /* SA_NODEFER lets the handler catch a fault of the unwinder. */
    struct sigaction crash = {.sa_sigaction = on_crash,
                              .sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER};

    if (process.name || pthread_key_create(&process.stack_key, free_stack))
        return;
    process.name = program;
    process.logs_to_journal = log_output_is_journal();
    (void)dl_iterate_phdr(read_object, NULL);
    sigemptyset(&crash.sa_mask);
    for (size_t i = 0; i < COUNT(stop_signals); i++) {
        sigaddset(&crash.sa_mask, stop_signals[i]);
        if (getpid() != 1) /* which these signals do not end */
            catch_if_default(stop_signals[i], &(struct sigaction){.sa_handler = on_stop});
    }
    sigemptyset(&process.signals);
    for (size_t i = 0; i < COUNT(fatal_signals); i++) {
        sigaddset(&process.signals, fatal_signals[i].number);
        catch_if_default(fatal_signals[i].number, &crash);
    }
    crash_prepare_thread();
}
