// The conformance suite of the Kubernetes Gateway API, without a cluster. test/harness/gateway_api.py starts this
// program, names the tests one by one, and answers what they would ask Kubernetes.
//
// Questions go to standard output and answers come from standard input, one line of JSON each. The tests' log goes to
// standard error. With the arguments `client URL ...`, this program is the client in the suite's pods instead.
package suite

import (
	"io/fs"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/gateway-api/conformance"
	"sigs.k8s.io/gateway-api/conformance/tests"
	"sigs.k8s.io/gateway-api/conformance/utils/config"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == "client" {
		call(os.Args[2], os.Args[3:])
		return
	}
	os.Stdout = os.Stderr
	os.Exit(m.Run())
}

// timeouts returns the suite's timeouts, none of them longer than limit.
func timeouts(limit time.Duration) config.TimeoutConfig {
	all := config.DefaultTimeoutConfig()
	for _, field := range reflect.ValueOf(&all).Elem().Fields() {
		if usual, ok := field.Interface().(time.Duration); ok {
			field.SetInt(int64(min(usual, limit)))
		}
	}
	return all
}

// TestSuite calls Setup and each test's Run, because the suite's own Run would replace the client.
func TestSuite(t *testing.T) {
	remote := &rest.Config{Host: servePods().URL, QPS: -1}
	s, err := suite.NewConformanceTestSuite(suite.ConformanceOptions{
		ConfigurableOptions: suite.ConfigurableOptions{
			GatewayClassName:           "weft",
			EnableAllSupportedFeatures: true,
			AllowCRDsMismatch:          true,
			CleanupTestResources:       true,
			TimeoutConfig:              config.DefaultTimeoutConfig(),
		},
		Client:     forwarder{},
		Clientset:  kubernetes.NewForConfigOrDie(remote),
		RestConfig: remote,
		ManifestFS: []fs.FS{&conformance.Manifests},
	})
	require.NoError(t, err)
	s.Setup(t, tests.ConformanceTests)

	byName, names := map[string]suite.ConformanceTest{}, []string{}
	for _, test := range tests.ConformanceTests {
		test.Parallel = false
		byName[test.ShortName], names = test, append(names, test.ShortName)
	}
	for report := (question{"op": "done", "result": names}); ; {
		var next struct {
			Name    string
			Seconds time.Duration
		}
		require.NoError(t, ask(report, &next))
		test, skipped := byName[next.Name], false
		s.TimeoutConfig = timeouts(next.Seconds * time.Second)
		passed := t.Run(next.Name, func(t *testing.T) {
			defer func() { skipped = t.Skipped() }()
			test.Run(t, s)
		})
		report["result"] = passed && !skipped
	}
}
