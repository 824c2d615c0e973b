/* Gives each process of the product its own global variables, and each of its threads its own
 * thread-local ones, by copying them in before it runs. Threads of the test have none, and leave
 * those in place that they find. */
#include <link.h>

#include "test/sim/system/parts.h"

extern char __start_product_variables[], __stop_product_variables[]; /* see product.ld */

struct area {
    char *live, *initial;
    char *loaded; /* the copy whose content is live */
    size_t bytes;
};

static struct area variables, locals;
static struct process *loaded_process;

static char *copy(const char *from, size_t bytes)
{
    return memcpy(sim_malloc(bytes), from, bytes);
}

static struct area area_at(char *live, size_t bytes)
{
    return (struct area){.live = live, .initial = copy(live, bytes), .bytes = bytes};
}

/* The first object is the program. */
static int find_locals(struct dl_phdr_info *program, size_t size, void *arg)
{
    for (size_t i = 0; i < program->dlpi_phnum; i++) {
        if (program->dlpi_phdr[i].p_type == PT_TLS)
            locals = area_at(program->dlpi_tls_data, program->dlpi_phdr[i].p_memsz);
    }
    return 1;
}

void image_init(void)
{
    variables = area_at(__start_product_variables,
                        (uintptr_t)__stop_product_variables - (uintptr_t)__start_product_variables);
    dl_iterate_phdr(find_locals, NULL);
    assert(locals.live);
}

char *image_new_variables(void)
{
    return copy(variables.initial, variables.bytes);
}

char *image_new_locals(void)
{
    return copy(locals.initial, locals.bytes);
}

static void load(struct area *a, char *wanted)
{
    if (a->loaded == wanted)
        return;
    if (a->loaded)
        memcpy(a->loaded, a->live, a->bytes);
    memcpy(a->live, wanted, a->bytes);
    a->loaded = wanted;
}

void image_load(struct thread *t)
{
    if (!t->locals)
        return;
    load(&locals, t->locals);
    load(&variables, t->process->variables);
    if (loaded_process) { /* main() replaces both streams */
        loaded_process->out = stdout;
        loaded_process->errors = stderr;
    }
    loaded_process = t->process;
    stdout = loaded_process->out;
    stderr = loaded_process->errors;
}

void image_forget(struct thread *t)
{
    if (locals.loaded == t->locals)
        locals.loaded = NULL;
    sim_free(t->locals);
    t->locals = NULL;
}
