#include "cmd/modules/console/common/files.h"

#include "mesh/base/base.h"

/* Name and text of each file, each with a NUL. An empty name ends the list. */
__asm__(".section .rodata\n"
        ".global console_files\n"
        "console_files:\n"
        ".irp name," CONSOLE_FILES "\n"
        ".asciz \"\\name\"\n"
        ".incbin \"cmd/modules/console/page/\\name\"\n"
        ".byte 0\n"
        ".endr\n"
        ".byte 0\n"
        ".previous\n");
extern const char console_files[];

static const char *media_type_of(struct str name)
{
    static const struct {
        const char *suffix, *type;
    } types[] = {{".html", "text/html; charset=utf-8"},
                 {".js", "text/javascript; charset=utf-8"},
                 {".css", "text/css; charset=utf-8"},
                 {".svg", "image/svg+xml"}};

    for (size_t i = 0; i < COUNT(types); i++) {
        if (str_ends(name, str_from(types[i].suffix)))
            return types[i].type;
    }
    return "text/plain; charset=utf-8";
}

bool console_file_find(struct str name, struct console_file *out)
{
    for (const char *at = console_files; *at;) {
        struct str found = str_from(at), text = str_from(at + found.n + 1);

        if (str_eq(found, name)) {
            *out = (struct console_file){text, media_type_of(name)};
            return true;
        }
        at = text.p + text.n + 1;
    }
    return false;
}
