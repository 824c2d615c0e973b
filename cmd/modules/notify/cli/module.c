/* weft notify, and the line of weft status about the receiver. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"
#include "mesh/base/secret.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"

#define PATH       "/v1/notifications"
#define FILE_BYTES (16u << 10)

static void print_receiver(const char *label, const struct node *n)
{
    printf("%s", label);
    screen_print(node_text(n, "receiver"));
    printf(", format %.*s, wait %.*s", STR_ARG(node_text(n, "format")),
           STR_ARG(node_text(n, "wait")));
    if (node_get(n, STR("heartbeat"))) {
        printf(", heartbeat to ");
        screen_print(node_text(n, "heartbeat"));
    }
    putchar('\n');
}

static void print_status(enum status_place place, const struct status_page *page)
{
    const struct node *n = node_get(page->status, STR("notifications"));

    if (place == STATUS_INVENTORY && n)
        print_receiver("notifies    ", n);
}

/* Write a URL, or the one in the file that @FILE names. `value` may be NULL. */
static int write_url(struct json_writer *w, const char *name, const char *value, struct err *err)
{
    struct secret text;
    int rc = 0;

    if (!value)
        return 0;
    secret_init(&text, FILE_BYTES);
    if (value[0] == '@')
        rc = file_read_input(value + 1, &text.buf, err);
    json_str(w, name, value[0] == '@' ? str_trim(secret_str(&text)) : str_from(value));
    secret_done(&text);
    return rc;
}

static void print_set(const struct node *response)
{
    print_receiver("Notifications go to ", response);
    printf("Try it: weft notify test\n");
}

static int set_run(const struct args *a)
{
    struct secret body;
    struct json_writer w;
    struct err err;
    int code;

    secret_init(&body, SIZE_MAX);
    w = json_writer(&body.buf);
    json_object(&w, NULL);
    json_str_if(&w, "format", str_from(args_text(a, "format", NULL)));
    json_str_if(&w, "wait", str_from(args_text(a, "wait", NULL)));
    if (write_url(&w, "url", a->rest_count ? a->rest[0] : NULL, &err) ||
        write_url(&w, "heartbeat", args_text(a, "heartbeat", NULL), &err)) {
        code = command_failed(&err);
    } else {
        json_end(&w);
        code = call_and_print(a, "POST", STR(PATH), secret_str(&body), print_set);
    }
    secret_done(&body);
    return code;
}

static void print_test(const struct node *response)
{
    (void)response;
    printf("The receiver has taken the test message.\n");
}

static int test_run(const struct args *a)
{
    return call_and_print(a, "POST", STR(PATH "/test"), STR_NONE, print_test);
}

static void print_off(const struct node *response)
{
    printf("Notifications %s off.\n", node_is_true(response, "removed") ? "are" : "were already");
}

static int off_run(const struct args *a)
{
    return call_and_print(a, "DELETE", STR(PATH), STR_NONE, print_off);
}

static const struct flag set_flags[] = {
    {"format", 0, FLAG_TEXT, "alertmanager|text",
     "The JSON of Alertmanager's webhook (default), or a text for chat rooms."},
    {"wait", 0, FLAG_TEXT, "DURATION",
     "How long a problem must last, and then be gone, before a message says so (default 5m)."},
    {"heartbeat", 0, FLAG_TEXT, "URL", "Also post to this URL every minute; off ends that."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct flag flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

static const struct command commands[] = {
    {"notify set", "[flags] [URL]", "Send a message when a problem or an incident begins and ends.",
     "The server posts to the URL whatever makes weft status report NOT OK for longer than --wait, "
     "and critical incidents after a minute at most. What you leave out keeps its value.\n"
     "A URL is a secret, of which weft shows only the host and port. To keep it out of the shell's "
     "history, give @FILE in its place, or @- for standard input.\n\n"
     "  weft notify set https://alerts.example.com/hook\n"
     "  weft notify set @slack.url --format text\n"
     "  weft notify set --heartbeat https://hc-ping.com/KEY",
     set_flags, COUNT(set_flags), 0, 1, set_run},
    {"notify test", "[flags]", "Send a test message to the receiver of notifications.",
     "It fails, and says why, if the receiver does not take the message.\n\n  weft notify test",
     flags, COUNT(flags), 0, 0, test_run},
    {"notify off", "[flags]", "Stop notifications and the heartbeat.",
     "It removes the URLs and the other settings of weft notify set.\n\n  weft notify off", flags,
     COUNT(flags), 0, 0, off_run},
};

const struct cli_module notify_cli = {
    .commands = commands,
    .command_count = COUNT(commands),
    .follows = "report",
    .group = "diagnosis",
    .print_status = print_status,
};
