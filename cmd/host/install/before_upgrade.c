#include "cmd/host/install/before_upgrade.h"

#include "mesh/os/spawn.h"

#define SCRIPT_MS    60000
#define OUTPUT_BYTES (64u << 10)

__asm__(".section .rodata\n"
        ".global before_upgrade_script\n"
        "before_upgrade_script:\n"
        ".incbin \"systemd/debian/before-upgrade.sh\"\n"
        ".byte 0\n"
        ".previous\n");
extern const char before_upgrade_script[];

static const char *or_empty(const char *text)
{
    return text ? text : "";
}

int before_upgrade_check(const struct before_upgrade *b, struct arena *a, struct str *refusal,
                         struct err *err)
{
    const char *const argv[] = {"/bin/sh",
                                "-c",
                                before_upgrade_script,
                                "before-upgrade.sh",
                                or_empty(b->program),
                                or_empty(b->release),
                                or_empty(b->socket),
                                NULL};
    struct spawn s = spawn_command(argv);
    struct buf out;
    int status = 0, rc;

    s.in = SPAWN_NULL;
    buf_init(&out, OUTPUT_BYTES);
    rc = spawn_run(&s, SCRIPT_MS, &out, NULL, &status, err);
    if (rc == 0 && status != 0 && out.n == 0)
        rc = err_set(err, ERR_IO, "the check of the installed release has failed");
    if (rc == 0)
        *refusal = arena_str(a, buf_str(&out));
    buf_done(&out);
    return rc;
}
