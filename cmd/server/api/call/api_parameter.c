#include "cmd/server/api/call/api_parameter.h"

const struct request_member api_parameters[] = {
    {"action", REQUEST_TEXT, .about = "Only audit rows of this action, or with this part of it."},
    {"actor", REQUEST_TEXT, .about = "Only audit rows whose actor or job contains this text."},
    {"after", REQUEST_NUMBER,
     .about = "Wait until a document of the kind changes after this revision."},
    {"by", REQUEST_TEXT,
     .about =
         "A row for each `caller`, `service`, `version`, `host`, `instance`, `route`, `status` or "
         "`cause`; several with commas."},
    {"caller", REQUEST_TEXT, .about = "Only the calls of this caller: NAME or NAMESPACE/NAME."},
    {"caller", REQUEST_TEXT, .about = "A caller as in `weft allow`, with `%2F` for each slash."},
    {"calls", REQUEST_BOOL,
     .about = "In a dry run, add `calls`: the calls of the last hour that the change refuses or "
              "reroutes "
              "(`affected`), the numbers `examined`, `skipped` and of those `timedOut`, "
              "`incomplete`, and the `silent` hosts."},
    {"cause", REQUEST_TEXT, .about = "Only the calls with this cause."},
    {"backend", REQUEST_TEXT,
     .about = "Add `backend` for this destination of a site, as NAMESPACE/HOST:PORT."},
    {"confirm", REQUEST_TEXT,
     .about =
         "Undo the change unless it is confirmed within this time, such as 2m. The response has "
         "`confirmBy`. Until then other changes get 409, unless they undo it or take access away."},
    {"continue", REQUEST_TEXT, .about = "The value from the previous page."},
    {"delete", REQUEST_BOOL, .about = "Delete the documents instead."},
    {"diff", REQUEST_BOOL,
     .about = "Add `diff`, a unified diff of the YAML, to each result. `secretChanged` is true if "
              "a hidden "
              "value differs."},
    {"document", REQUEST_TEXT,
     .about = "Only revisions that change this KIND/NAMESPACE/NAME, each with `result`, `file` and "
              "`line`. "
              "A page may be empty and still have `continue`."},
    {"dryRun", REQUEST_BOOL, .may_be_empty = true,
     .about = "Report what would change, and change nothing."},
    {"expectRevision", REQUEST_NUMBER,
     .about =
         "412 if the configuration is at another revision. For an editor of some namespaces, only "
         "their documents count."},
    {"file", REQUEST_TEXT, .about = "The file name to use in findings."},
    {"force", REQUEST_BOOL,
     .about = "Make a change although a first policy resets connections. Remove a server although "
              "hosts may know no other."},
    {"from", REQUEST_NUMBER,
     .about =
         "The revision after which to begin, or with which to compare. For traffic, the start in "
         "seconds since 1970."},
    {"history", REQUEST_BOOL, .about = "Include each minute of the last hour."},
    {"host", REQUEST_TEXT, .about = "The name or ID of a host. In counts, only the calls from it."},
    {"hosts", REQUEST_TEXT,
     .about = "Add `hosts`, those whose configuration changes: `all`, or only those that are "
              "`away`. With "
              "`dryRun`, `all` also adds `ports`, the ports that the change affects."},
    {"id", REQUEST_TEXT, .about = "The ID of a join token."},
    {"ignore", REQUEST_TEXT, .about = "Leave out the findings with these codes, with commas."},
    {"instance", REQUEST_TEXT, .about = "Only the calls to this instance."},
    {"kind", REQUEST_TEXT,
     .about = "A kind of document in any case: singular, plural or short, such as `vs`."},
    {"kinds", REQUEST_TEXT, .about = "Only these kinds, with commas."},
    {"labelSelector", REQUEST_TEXT, .about = "Only documents with these labels, such as app=web."},
    {"last", REQUEST_TEXT, .about = "The time before now to cover; 1h by default."},
    {"limit", REQUEST_NUMBER,
     .about = "The size of a page. In counts, the most rows, the worst first; `omitted` counts the "
              "rest."},
    {"message", REQUEST_TEXT, .if_empty = "the change has no description",
     .about = "A description for the history."},
    {"name", REQUEST_TEXT,
     .about = "The name of a document or a service. In the list of services, it may also be the "
              "first label of a host name."},
    {"named", REQUEST_TEXT,
     .about =
         "Only the sites with one of these hosts, or with such a `site` or `name`; with commas."},
    {"namespace", REQUEST_TEXT,
     .about = "Only this namespace. In an apply, it is given to documents that name none; naming "
              "another is "
              "an error, and `prune` stays within it."},
    {"ns", REQUEST_TEXT, .about = "The namespace of a document or a service."},
    {"object", REQUEST_TEXT,
     .about = "Only audit rows whose object or changed documents contain this text."},
    {"operator", REQUEST_TEXT, .about = "The name or ID of a credential."},
    {"overlapping", REQUEST_BOOL,
     .about = "With `named`, add the sites whose wildcards cover these or their hosts, and those "
              "that their wildcards cover."},
    {"openAccess", REQUEST_BOOL,
     .about = "Also undo revisions that took access away, and so let those callers in."},
    {"owner", REQUEST_TEXT,
     .about = "Mark the documents as this owner's; 409 if one has another owner."},
    {"page", REQUEST_TEXT,
     .about =
         "A page of the agent: `status`, `config_dump`, `clusters`, `certs`, `failures` or `log`."},
    {"partial", REQUEST_BOOL,
     .about = "Add the fields of a MeshConfig or MeshNetworks to the stored one, or remove them."},
    {"provider", REQUEST_TEXT, .about = "The name of an IdentityProvider."},
    {"prune", REQUEST_BOOL, .if_empty = "it counts as true",
     .about = "Delete the owner's documents that are not listed."},
    {"renew", REQUEST_BOOL, .takes_digits = true,
     .about = "Order a new certificate and key; the present ones serve until then."},
    {"reporter", REQUEST_TEXT,
     .about = "Whose view to count: that of callers (`source`, the default), or that of the agents "
              "of the "
              "instances (`destination`)."},
    {"revision", REQUEST_NUMBER, .about = "The number of a revision."},
    {"route", REQUEST_TEXT, .about = "Only the calls by this route."},
    {"server", REQUEST_TEXT, .about = "The name or ID of a server."},
    {"service", REQUEST_TEXT, .about = "Only the calls of this service, and those to it."},
    {"since", REQUEST_TEXT, .about = "Only audit rows from this time on, in RFC 3339."},
    {"site", REQUEST_TEXT,
     .about = "The first host name of a site. In a list, only the documents of the site whose "
              "`site` it is."},
    {"skipKinds", REQUEST_TEXT, .if_empty = "no kind is skipped",
     .about = "Skip documents of these kinds, with commas, and warn of each. `all` skips every "
              "unsupported "
              "kind."},
    {"status", REQUEST_TEXT, .about = "Only the calls with this status."},
    {"step", REQUEST_TEXT,
     .about = "Add `series` to each row, with points of about this length from `start` on. The "
              "response has "
              "the actual `step` in seconds."},
    {"takeOver", REQUEST_BOOL, .if_empty = "it counts as true",
     .about = "Take documents from another owner."},
    {"to", REQUEST_NUMBER, .about = "The end of the time to cover, in seconds since 1970."},
    {"until", REQUEST_TEXT, .about = "Only audit rows up to this time, in RFC 3339."},
    {"version", REQUEST_TEXT, .about = "Only the calls to this version."},
    {"wait", REQUEST_TEXT, .about = "How long to wait, such as 60s; at most 10m."},
    {"watch", REQUEST_TEXT,
     .about = "For `weft publish`: check for this long whether the owner's site still answers, and "
              "else undo the change. A confirmation of the revision ends that."},
    {"withCreated", REQUEST_BOOL,
     .about = "Also revoke the credentials and join tokens that it has created."},
    {0},
};

const struct request_member *api_parameter_find(struct str name)
{
    for (const struct request_member *m = api_parameters; m->name; m++) {
        if (str_eq(name, str_from(m->name)))
            return m;
    }
    return NULL;
}
