// The life cycle of ../client.py, with the packages that openapi-generator makes for Go.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"strings"

	agent "client/weft_agent"
	weft "client/weft_server"
)

const rule = `{"apiVersion": "networking.istio.io/v1", "kind": "VirtualService",
	"metadata": {"name": "client", "labels": {"by": "client"}},
	"spec": {"hosts": ["web"], "http": [{"route": [{"destination": {"host": "web"}}], "timeout": "5s"}]}}`

// Streams, and pages that only the agent's socket has.
var notRead = regexp.MustCompile("^Get(V1Watch|V1AgentStream|Log|Tunnel|Dependents|DrainShutdown|DrainPreview)$")
var ctx = context.Background()

func check(holds bool, what any) {
	if !holds {
		panic(what)
	}
}

func must[T any](value T, response *http.Response, err error) T {
	var withBody interface{ Body() []byte }
	if errors.As(err, &withBody) {
		panic(fmt.Sprintf("%s: %v: %.2000s", response.Request.URL, err, withBody.Body()))
	}
	check(err == nil, err)
	return value
}

func manageAccess(api *weft.DefaultAPIService) {
	check(must(api.GetV1Whoami(ctx).Execute()).Role == "admin", "the role")
	request := weft.PostV1TokensRequest{Uses: weft.PtrInt64(2), Ttl: weft.PtrString("1h"), Services: []string{"db"}}
	token := must(api.PostV1Tokens(ctx).PostV1TokensRequest(request).Execute())
	usesLeft := map[string]int64{}
	for _, one := range must(api.GetV1Tokens(ctx).Execute()).Items {
		usesLeft[one.Id] = one.UsesLeft
	}
	check(usesLeft[token.Id] == 2, "the new token")
	check(must(api.DeleteV1TokensId(ctx, token.Id).Execute()).Revoked, "the revoked token")
	must(api.PostV1Operators(ctx).PostV1OperatorsRequest(weft.PostV1OperatorsRequest{Name: "viewer", Role: "view"}).Execute())
	check(must(api.DeleteV1OperatorsOperator(ctx, "viewer").Execute()).Revoked == 1, "the revoked operator")
}

func manageHosts(api *weft.DefaultAPIService, local *agent.DefaultAPIService) {
	host := weft.PostV1HostsRequest{Name: weft.PtrString("db-1"), Address: weft.PtrString("10.77.0.99")}
	id := must(api.PostV1Hosts(ctx).PostV1HostsRequest(host).Execute()).HostId
	grant := weft.PostV1HostsHostGrantRequest{Services: []string{"db"}}
	granted := must(api.PostV1HostsHostGrant(ctx, id).PostV1HostsHostGrantRequest(grant).Execute())
	check(strings.Join(granted.Grants, " ") == "default/db", granted.Grants)
	check(!must(api.GetV1HostsHost(ctx, "db-1").Execute()).Connected, "the new host")
	check(must(api.DeleteV1HostsHost(ctx, id).Execute()).Removed, "the removed host")

	web := weft.PtrString("web")
	must(api.PostV1HostsHostDrain(ctx, "web").PostV1HostsHostDrainRequest(weft.PostV1HostsHostDrainRequest{Service: web}).Execute())
	check(must(local.GetDrain(ctx).Execute())[0].Name == "default/web", "the drain at the agent")
	must(api.PostV1HostsHostUndrain(ctx, "web").PostV1HostsHostUndrainRequest(weft.PostV1HostsHostUndrainRequest{Service: web}).Execute())
	check(must(local.GetStatus(ctx).Execute()).Link.Connected, "the agent's session")
}

func manageDocuments(api *weft.DefaultAPIService) {
	var body weft.PostV1ApplyRequest
	check(json.Unmarshal([]byte(rule), &body.Document) == nil, "the rule")
	check(must(api.PostV1Apply(ctx).PostV1ApplyRequest(body).DryRun(true).Execute()).DryRun, "the dry run")
	applied := must(api.PostV1Apply(ctx).PostV1ApplyRequest(body).DryRun(false).Execute())
	check(applied.Results[0].Result == "created", applied.Results)

	document := must(api.GetV1NamespacesNsKindName(ctx, "default", "virtualservice", "client").Execute())
	put := api.PutV1NamespacesNsKindName(ctx, "default", "virtualservice", "client")
	route := &document.VirtualService.GetSpec().Http[0]
	route.SetTimeout("7s")
	check(strings.Contains(must(put.Document(*document).Diff(true).Execute()).Results[0].GetDiff(), "7s"), "the diff")
	route.SetTimeout("9s")
	_, _, err := put.Document(*document).Execute()
	problem := err.(*weft.GenericOpenAPIError).Model().(weft.Problem)
	check(problem.Status == 409 && strings.HasPrefix(problem.Errors[0].Code, "WEFT"), problem)

	restored := must(api.PostV1RevisionsRevisionRollback(ctx, applied.Revision).Execute())
	check(must(api.GetV1Revisions(ctx).Limit(1).Execute()).Items[0].Revision == restored.Revision, "the history")
	check(must(api.GetV1Audit(ctx).Action("rollback").Execute()).Items[0].AtMs > 1<<40, "the audit log")
	check(must(api.DeleteV1Kind(ctx, "all").LabelSelector("by=client").Execute()).Results[0].Result == "deleted", "the deletion")
}

func manageSites(api *weft.DefaultAPIService) {
	site := weft.PutV1SitesSiteRequest{To: weft.PtrString("web"), Credential: weft.PtrString("www")}
	must(api.PutV1SitesSite(ctx, "www.example.test").PutV1SitesSiteRequest(site).Execute())
	check(*must(api.GetV1SitesSite(ctx, "www.example.test").Execute()).Settings.Credential == "www", "the site")
	check(len(must(api.PutV1ServicesNsNameCallersCaller(ctx, "default", "web", "edge").DryRun(true).Execute()).Results) > 0, "the caller")
	check(must(api.DeleteV1SitesSite(ctx, "www.example.test").Execute()).Results[0].Result == "deleted", "the removed site")
}

func writeAllBack(api *weft.DefaultAPIService) int {
	body := weft.PostV1ApplyRequest{DocumentList: must(api.GetV1Kind(ctx, "all").Execute())}
	all := body.DocumentList.Items
	body.DocumentList.Items = nil
	for _, one := range all {
		if one.Credential == nil { // its key is hidden
			body.DocumentList.Items = append(body.DocumentList.Items, one)
		}
	}
	results := must(api.PostV1Apply(ctx).PostV1ApplyRequest(body).Diff(true).Execute()).Results
	for _, one := range results {
		check(one.Result == "unchanged", one.GetDiff())
	}
	return len(results)
}

// Call each GET that needs no argument.
func readAll(api any) {
	service, given := reflect.ValueOf(api), []reflect.Value{reflect.ValueOf(ctx)}
	for i := 0; i < service.NumMethod(); i++ {
		name, method := service.Type().Method(i).Name, service.Method(i)
		if strings.HasPrefix(name, "Get") && !strings.HasSuffix(name, "Execute") && method.Type().NumIn() == 1 && !notRead.MatchString(name) {
			results := method.Call(given)[0].MethodByName("Execute").Call(nil)
			err, _ := results[2].Interface().(error)
			must(results[0], results[1].Interface().(*http.Response), err)
		}
	}
}

func main() {
	root, err := os.ReadFile(os.Args[2])
	roots := x509.NewCertPool()
	check(roots.AppendCertsFromPEM(root), err)
	settings := weft.NewConfiguration()
	settings.Servers = weft.ServerConfigurations{{URL: os.Args[1]}}
	settings.HTTPClient = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	ctx = context.WithValue(ctx, weft.ContextAccessToken, os.Args[3])
	api, local := weft.NewAPIClient(settings).DefaultAPI, agent.NewAPIClient(agent.NewConfiguration()).DefaultAPI
	manageAccess(api)
	manageHosts(api, local)
	manageDocuments(api)
	manageSites(api)
	backup, err := io.ReadAll(must(api.PostV1Backup(ctx).Execute()))
	check(strings.Contains(string(backup), "SQLite format 3\x00"), err)
	readAll(api)
	readAll(local)
	fmt.Println(writeAllBack(api), "documents")
}
