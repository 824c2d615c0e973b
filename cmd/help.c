#include "cmd/help.h"

#include "cmd/cli/screen.h"
#include "cmd/commands.h"

#define NAME_COLUMNS 20
#define FLAG_COLUMNS 33
#define TEXT_BYTES   (64u << 10)

/* The commands of an ordinary week. */
static const struct {
    const char *purpose, *name, *text;
} common[] = {
    {"Set up", "server init", "Create a mesh: weft server init --start"},
    {"", "token create", "Create a token with which a host joins"},
    {"", "join", "On a host: weft join TOKEN --service web:8080 --start"},
    {"", "service add", "On a host: register a further service"},
    {"Change", "publish", "Serve a service to the internet, with a certificate"},
    {"", "secure", "Require mutual TLS of callers"},
    {"", "allow", "Let one service call another: weft allow shop orders"},
    {"", "apply", "Apply Istio's documents: weft apply -f rules.yaml"},
    {"", "revert", "Take back a revision that weft history lists"},
    {"Look", "status", "Show what needs attention, and what to do"},
    {"", "get", "List hosts, services or documents: weft get hosts"},
    {"", "describe", "Show one of them: weft describe service web"},
    {"", "failures", "Show the last failed calls, with their reasons"},
    {"", "explain", "Show how a call is handled: weft explain shop web"},
    {"", "console", "Open the web console"},
    {"Maintain", "deploy", "On a host: weft deploy web -- systemctl restart web"},
    {"", "leave", "On a host: take it out of the mesh"},
    {"", "backup", "Back up the server to one file"},
    {"", "upgrade check", "Show what an upgrade to this release needs"},
};

/* A command belongs to the group that has its first word, or that its module names. The last two
 * groups take the other commands, and those for units. */
static const struct {
    const char *name, *title, *words;
} groups[] = {
    {"servers", "Set up and run servers", "install uninstall server backup restore upgrade"},
    {"agents", "Join hosts and run agents", "join leave agent doctor"},
    {"changes", "Change the configuration",
     "apply diff delete edit revert rollback confirm history show secure allow credential"},
    {"documents", "Read and check documents",
     "get describe analyze lint convert explain-field schema policy"},
    {"diagnosis", "Watch and troubleshoot", "status tap failures explain report"},
    {"services", "Services of this host", "service drain undrain heartbeat"},
    {"hosts", "Hosts of the mesh", "token host"},
    {"ca", "Certificate authority", "ca"},
    {"operators", "Operators and remote access", "operator login logout whoami context"},
    {"other", "Other commands", ""},
    {"units", "Run by systemd units", ""},
};

static struct str first_word(const struct command *c)
{
    struct str rest = str_from(c->name), word = rest;

    return str_next(&rest, ' ', &word) ? word : STR_NONE;
}

const char *help_group_name(size_t group)
{
    return group < COUNT(groups) ? groups[group].name : NULL;
}

const char *help_group_title(size_t group)
{
    return group < COUNT(groups) ? groups[group].title : NULL;
}

size_t help_group_of(const struct command *c)
{
    size_t i = 0;

    if (command_is_for_units(c))
        return COUNT(groups) - 1;
    while (i + 2 < COUNT(groups) && !str_eq(command_group(c), str_from(groups[i].name)) &&
           !str_has_word(str_from(groups[i].words), first_word(c)))
        i++;
    return i;
}

/* Print `text`, wrapped, and empty it. */
static void flush(FILE *to, struct buf *text, size_t indent)
{
    struct buf out;

    buf_init(&out, TEXT_BYTES);
    screen_wrap(&out, buf_str(text), SCREEN_COLUMNS, indent);
    fprintf(to, "%.*s", STR_ARG(buf_str(&out)));
    buf_done(&out);
    buf_clear(text);
}

static void print_row(FILE *to, const char *left, int columns, const char *right)
{
    struct buf row;

    buf_init(&row, TEXT_BYTES);
    buf_printf(&row, "  %-*s  %s", columns - 4, left, right);
    flush(to, &row, (size_t)columns);
    buf_done(&row);
}

void help_subcommands(FILE *to, const char *word)
{
    const struct command *c;

    for (size_t i = 0; (c = command_at(i)); i++) {
        if (command_is_listed(c) && str_eq(first_word(c), str_from(word)))
            print_row(to, c->name, NAME_COLUMNS, c->summary);
    }
}

void help_overview(FILE *to)
{
    fputs("usage: weft COMMAND [flags]\n\n", to);
    for (size_t i = 0; i < COUNT(common); i++)
        fprintf(to, "%-10s%-15s%s\n", common[i].purpose, common[i].name, common[i].text);
    fputs("\nweft COMMAND --help describes a command, and weft help --all lists all of them.\n",
          to);
}

void help_all(FILE *to)
{
    const struct command *c;

    fputs("weft: a service mesh for virtual machines and bare hosts\n\n"
          "usage: weft COMMAND [flags]\n",
          to);
    for (size_t g = 0; g + 1 < COUNT(groups); g++) {
        fprintf(to, "\n%s:\n", groups[g].title);
        for (size_t i = 0; (c = command_at(i)); i++) {
            if (command_is_listed(c) && help_group_of(c) == g)
                print_row(to, c->name, NAME_COLUMNS, c->summary);
        }
    }
    fputs("\nweft COMMAND --help describes a command.\n", to);
}

/* The lines of a paragraph are filled anew. An indented line is an example, and stays as it is. */
static void print_paragraphs(const char *text)
{
    struct str rest = str_from(text), line;
    struct buf paragraph;

    buf_init(&paragraph, TEXT_BYTES);
    while (str_next(&rest, '\n', &line)) {
        if (line.n > 0 && line.p[0] != ' ') {
            buf_printf(&paragraph, "%s%.*s", paragraph.n ? " " : "", STR_ARG(line));
            continue;
        }
        flush(stdout, &paragraph, 0);
        printf("%.*s\n", STR_ARG(line));
    }
    flush(stdout, &paragraph, 0);
    buf_done(&paragraph);
}

void help_command(const struct command *c)
{
    printf("usage: weft %s%s%s\n\n", c->name, *c->usage ? " " : "", c->usage);
    print_paragraphs(c->summary);
    if (c->details) {
        putchar('\n');
        print_paragraphs(c->details);
    }
    if (c->flag_count)
        printf("\nFlags:\n");
    for (size_t i = 0; i < c->flag_count; i++) {
        const struct flag *f = &c->flags[i];
        char left[80];

        (void)snprintf(left, sizeof(left), "%c%c%s--%s%s%s", f->letter ? '-' : ' ',
                       f->letter ? f->letter : ' ', f->letter ? ", " : "  ", f->name,
                       f->value ? " " : "", f->value ? f->value : "");
        print_row(stdout, left, FLAG_COLUMNS, f->help);
    }
}
