// The views besides the map, which is shown before these are loaded.
import { certificatesView } from "./certificates.js";
import { checkView } from "./check.js";
import { documentsView, documentView } from "./documents.js";
import { editorView } from "./editor.js";
import { historyView, revisionView } from "./history.js";
import { hostsView, hostView } from "./hosts.js";
import { problemsView } from "./problems.js";
import { requestView } from "./request.js";
import { requestsView } from "./requests.js";
import { serversView } from "./servers.js";
import { serviceView } from "./service.js";
import { servicesView } from "./services.js";
import { sitesView } from "./sites.js";

/** By section and the number of segments that follow it. @type {Record<string, (...segments: string[]) => View>} */
export const VIEWS = {
  "services 0": servicesView,
  "services 2": serviceView,
  "sites 0": sitesView,
  "requests 0": requestsView,
  "requests 1": requestView,
  "check 0": checkView,
  "hosts 0": hostsView,
  "hosts 1": hostView,
  "servers 0": serversView,
  "certificates 0": certificatesView,
  "problems 0": problemsView,
  "history 0": historyView,
  "history 1": revisionView,
  "documents 0": documentsView,
  "documents 3": documentView,
  "editor 0": editorView,
  "editor 3": editorView,
};
