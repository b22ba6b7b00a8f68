// Package drill tests the alerts of deploy/monitoring with a real Prometheus and real clusters, each with one injected fault. The
// alerts for that fault must fire, no other alert may fire, and all must resolve once the fault is fixed. The tests run only on
// request:
//
//	go test ./bench/internal/clustertest/drill -v -timeout 1h -parallel 3 -drill.prometheus "$(which prometheus)"
//
// Alerts take minutes to fire, so the durations in the rules are divided by -drill.speed. The cluster's own timing is unchanged: at
// speed 30, a restart of three seconds looks to the rules like one of 90 seconds.
package drill
