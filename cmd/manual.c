/* `weft man`: weft(1), a page for each command, and one of section 5 for each settings file. */
#include "cmd/manual.h"

#include <ctype.h>
#include <string.h>

#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/cli/command.h"
#include "cmd/commands.h"
#include "cmd/server/state/settings.h"

#define PAGE_MAX 64
#define FACT_MAX 1024

const struct settings_file *manual_settings_at(size_t i)
{
    const struct settings_file *const settings[] = {server_ini(), agent_ini(), &services_ini};

    return i < COUNT(settings) ? settings[i] : NULL;
}

/* ---- roff ---- */

/* Text as it is: a hyphen that can be searched and copied, no control lines. */
static void text(struct str s, bool at_line_start)
{
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if (at_line_start && (c == '.' || c == '\''))
            printf("\\&");
        if (c == '-')
            printf("\\-");
        else if (c == '\\')
            printf("\\e");
        else
            putchar(c);
        at_line_start = c == '\n';
    }
}

static void line(const char *s)
{
    text(str_from(s), true);
    putchar('\n');
}

/* Paragraphs apart by empty lines; lines that begin with two blanks are examples. */
static void paragraphs(const char *s)
{
    struct str rest = str_from(s), one;
    bool in_example = false, fresh = true;

    while (rest.n) {
        if (!str_cut(&rest, '\n', &one)) {
            one = rest;
            rest = STR_NONE;
        }
        if (one.n == 0) {
            if (in_example)
                printf(".EE\n");
            in_example = false;
            fresh = false;
            continue;
        }
        if (!in_example && !fresh)
            printf(".PP\n");
        if (!in_example && str_starts(one, STR("  "))) {
            printf(".EX\n");
            in_example = true;
        }
        text(one, true);
        putchar('\n');
        fresh = true;
    }
    if (in_example)
        printf(".EE\n");
}

static void head(const char *page, const char *section, const char *summary)
{
    printf(".\\\" Written by `weft man`; do not edit.\n.TH \"");
    for (const char *p = page; *p; p++)
        putchar(toupper((unsigned char)*p));
    printf("\" %s %s \"weft %s\" \"weft\"\n.SH NAME\n", section, WEFT_RELEASED, WEFT_VERSION);
    text(str_from(page), true);
    printf(" \\- ");
    text(str_from(summary), false);
    putchar('\n');
}

static void tagged(const char *tag, const char *sentence)
{
    printf(".TP\n.B ");
    text(str_from(tag), false);
    putchar('\n');
    line(sentence);
}

/* ---- pages ---- */

static void page_name(const struct command *c, char *out)
{
    (void)snprintf(out, PAGE_MAX, "weft-%s", c->name);
    for (char *p = out; *p; p++) {
        if (*p == ' ')
            *p = '-';
    }
}

static void flags(const struct command *c)
{
    printf(".SH OPTIONS\n");
    for (size_t i = 0; i < c->flag_count; i++) {
        const struct flag *f = &c->flags[i];

        printf(".TP\n");
        if (f->letter)
            printf("\\fB\\-%c\\fR, ", f->letter);
        printf("\\fB\\-\\-");
        text(str_from(f->name), false);
        printf("\\fR");
        if (f->value) {
            printf(" \\fI");
            text(str_from(f->value), false);
            printf("\\fR");
        }
        putchar('\n');
        line(f->help);
    }
    printf(".TP\n\\fB\\-h\\fR, \\fB\\-\\-help\\fR\nPrint a short help.\n");
}

static void exit_codes(void)
{
    char code[16];

    printf(".SH EXIT STATUS\nOne set for every command and output format.\n");
    for (int i = 0; exit_code_text(i); i++) {
        (void)snprintf(code, sizeof(code), "%d", i);
        tagged(code, exit_code_text(i));
    }
}

static void command_page(const struct command *c)
{
    char name[PAGE_MAX];

    page_name(c, name);
    head(name, "1", c->summary);
    printf(".SH SYNOPSIS\n.B weft ");
    text(str_from(c->name), false);
    putchar('\n');
    if (*c->usage)
        line(c->usage);
    printf(".SH DESCRIPTION\n");
    line(c->summary);
    if (c->details) {
        printf(".PP\n");
        paragraphs(c->details);
    }
    flags(c);
    printf(".SH EXIT STATUS\nSee\n.BR weft (1).\n.SH SEE ALSO\n.BR weft (1)\n");
}

/* ---- settings files ---- */

/* What may stand there, out of the row: "Value: a whole number, not negative, from 1 to 64." */
static void field_facts(const struct field *f, struct arena *a)
{
    struct str def = schema_default(f, a);
    struct buf b;

    buf_init(&b, FACT_MAX);
    buf_printf(&b, "Value: %s.", str_cstr(settings_value_words(f, a)));
    if (f->flags & FIELD_REQUIRED)
        buf_adds(&b, " Required.");
    if (def.n)
        buf_printf(&b, " Default: %.*s.", STR_ARG(def));
    buf_addc(&b, '\n');
    text(buf_str(&b), true);
    buf_done(&b);
}

static void field_entry(const struct field *f, struct arena *a)
{
    printf(".TP\n.B ");
    text(str_from(f->name), false);
    if (f->type == FIELD_LABELS)
        printf(".\\fIKEY\\fR");
    putchar('\n');
    line(f->meaning);
    printf(".br\n");
    if (f->status == FIELD_BUILT) {
        field_facts(f, a);
    } else {
        printf("Refused, not supported yet: ");
        text(str_from(f->reason), false);
        printf(".\n");
    }
}

static void section_entries(const struct settings_type *t)
{
    struct arena a;

    arena_init(&a);
    printf(".SH SECTION [");
    text(str_from(t->name), false);
    printf("%s]\n", t->is_named ? " NAME" : "");
    if (t->meaning)
        line(t->meaning);
    for (size_t i = 0; i < t->schema->count; i++)
        field_entry(&t->schema->fields[i], &a);
    arena_done(&a);
}

static void settings_page(const struct settings_file *f)
{
    head(f->page, "5", f->summary);
    printf(".SH SYNOPSIS\n.I ");
    text(str_from(f->path), false);
    printf("\n.SH DESCRIPTION\n");
    paragraphs(f->details);
    printf(".SH FORMAT\n");
    paragraphs(
        "A section begins with its name in brackets; each of its lines is a key, =, and a value. "
        "Comments\nfollow a ; or are lines that begin with #. A value has up to 64 KiB in a line; a "
        "value in double quotes\nhas the escapes of JSON and continues with another string on an "
        "indented line.\n\n"
        "All errors are reported at once, with file, line, column, and a suggestion for a misspelt key.");
    for (size_t i = 0; i < f->type_count; i++)
        section_entries(&f->types[i]);
    printf(".SH SEE ALSO\n.BR weft (1)\n");
}

/* ---- weft(1) ---- */

static const struct {
    const char *tag, *sentence;
} files[] = {
    {"/etc/weft/server.ini", "Settings of the server; weft server init writes it."},
    {"/etc/weft/agent.ini", "Settings of the agent; optional."},
    {"/etc/weft/services.d/NAME.ini", "Services of this host; read at start and on reload."},
    {"/var/lib/weft", "The server's store and CA, the agent's key, certificates and last good state."},
    {"/run/weft-server/api.sock", "The server's API on its machine; the caller's account decides what is allowed."},
    {"/run/weft/agent.sock", "The agent's pages, for root, the account weft and the group weft."},
    {"~/.config/weft", "The contexts of weft login, with their tokens."},
}, variables[] = {
    {"WEFT_CONFIG_DIR", "Instead of /etc/weft."},
    {"WEFT_STATE_DIR", "Instead of /var/lib/weft."},
    {"WEFT_SOCKET", "Instead of /run/weft-server/api.sock."},
    {"WEFT_AGENT_SOCKET", "Instead of /run/weft/agent.sock."},
    {"WEFT_TOKEN", "An operator's token; commands call the server that it names."},
    {"WEFT_TOKEN_FILE", "A file with that token."},
    {"WEFT_SERVER", "HOST:PORT instead of the addresses in that token."},
    {"WEFT_CONTEXT", "Instead of the current context."},
    {"WEFT_JOIN_TOKEN", "The token of weft join, when neither an argument nor a file gives it."},
    {"NOTIFY_SOCKET, WATCHDOG_USEC, WATCHDOG_PID",
     "The service manager's; server run and agent run tell it when they serve and that they live."},
};

static void main_page(void)
{
    const struct command *c;
    char name[PAGE_MAX];

    head("weft", "1", "a service mesh for virtual machines and bare hosts");
    printf(".SH SYNOPSIS\n.B weft\n.I COMMAND\n[flags]\n.SH DESCRIPTION\n"
           "A service mesh for virtual machines and bare hosts. The server holds rules, registry and\n"
           "certificate authority; an agent on each host carries its mesh traffic; the other commands\n"
           "are for people. Rules are Istio's documents.\n"
           ".PP\nA first mesh:\n.EX\n");
    line("  control# weft server init --start     # prints a token\n"
         "  host#    weft join TOKEN --service web:8080 --start\n"
         "  control# weft apply -f rules.yaml");
    printf(".EE\n.SH COMMANDS\n");
    for (size_t i = 0; (c = command_at(i)); i++) {
        if (command_is_hidden(c))
            continue;
        page_name(c, name);
        printf(".TP\n.BR ");
        text(str_from(name), false);
        printf(" (1)\n");
        line(c->summary);
    }
    exit_codes();
    printf(".SH ENVIRONMENT\n");
    for (size_t i = 0; i < COUNT(variables); i++)
        tagged(variables[i].tag, variables[i].sentence);
    printf(".SH FILES\n");
    for (size_t i = 0; i < COUNT(files); i++)
        tagged(files[i].tag, files[i].sentence);
    printf(".SH SEE ALSO\n");
    for (size_t i = 0; manual_settings_at(i); i++) {
        printf(".BR ");
        text(str_from(manual_settings_at(i)->page), false);
        printf(" (5)%s\n", manual_settings_at(i + 1) ? "," : "");
    }
}

void manual_list(FILE *to)
{
    const struct command *c;
    char name[PAGE_MAX];

    fprintf(to, "weft.1\n");
    for (size_t i = 0; (c = command_at(i)); i++) {
        if (command_is_hidden(c))
            continue;
        page_name(c, name);
        fprintf(to, "%s.1\n", name);
    }
    for (size_t i = 0; manual_settings_at(i); i++)
        fprintf(to, "%s.5\n", manual_settings_at(i)->page);
}

int manual_run(const struct args *a)
{
    struct str want = a->rest_count ? str_from(a->rest[0]) : STR_NONE;
    const struct command *c;
    char name[PAGE_MAX];

    if (!a->rest_count) {
        manual_list(stdout);
        return EXIT_DONE;
    }
    if (str_ends(want, STR(".1")) || str_ends(want, STR(".5")))
        want = str_sub(want, 0, want.n - 2);
    if (str_eq(want, STR("weft"))) {
        main_page();
        return EXIT_DONE;
    }
    for (size_t i = 0; manual_settings_at(i); i++) {
        if (str_eq(want, str_from(manual_settings_at(i)->page))) {
            settings_page(manual_settings_at(i));
            return EXIT_DONE;
        }
    }
    for (size_t i = 0; (c = command_at(i)); i++) {
        page_name(c, name);
        if (!command_is_hidden(c) && (str_eq(want, str_from(name)) || str_eq(want, str_from(c->name)))) {
            command_page(c);
            return EXIT_DONE;
        }
    }
    fprintf(stderr, "weft: there is no manual page \"%s\"; weft man lists them\n", a->rest[0]);
    return EXIT_NOT_FOUND;
}
