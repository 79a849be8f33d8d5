package engine_test

import (
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"path"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"time"

	. "roost/internal/traffic/engine/enginetest"
)

// TestOverHTTP2 reruns HTTP/1.1 cases with HTTP/2 on each side whose raw bytes and connections the case does not inspect.
func (engine subject) TestOverHTTP2(t *testing.T) {
	either := []func(subject, *testing.T){
		subject.TestRequestAndResponseAreProxied,
		subject.TestBodiesGoBothWays,
		subject.TestAnEmptyPoolAnswers503,
		subject.TestARefusedConnectionGoesToTheNextNode,
		subject.TestExpectContinueIsLeftToTheNode,
		subject.TestBothDirectionsStreamAtOnce,
		subject.TestEventStreamsAreNotBuffered,
		subject.TestBodiesWaitingForOneDialAreNotMixedUp,
		subject.TestRequestsOverHardLimitAreQueued,
		subject.TestReloadAdmitsQueuedRequests,
		subject.TestRelayFailureIsNotANodeFault,
		subject.TestRequestWaitsWhileItsOwnerIsSuspect,
		subject.TestAuthServiceSuppliesTheKeyAndTheClientCannot,
		subject.TestAuthDenialReachesTheClient,
		subject.TestAuthenticatedUploadsReachOnlyTheNode,
		subject.TestTLSNodeConnectionIsReused,
		subject.TestClientCertificateIsSentToNodeOrReportedMissing,
	}
	slow := []func(subject, *testing.T){ // these run only once more, with HTTP/2 on both sides
		subject.TestQueuedRequestKeepsItsBody,
		subject.TestHeldBodyWaitsForASlowNode,
		subject.TestKeepAliveClientIsUnaffectedByReloads,
		subject.TestBodySelectsTheRouteAndItsKey,
		subject.TestBodyThatSelectsTheRouteIsRetriedAndSentToAll,
	}
	clients := []func(subject, *testing.T){
		subject.TestASlowReaderSlowsTheNodeDown,
		subject.TestClientResetIsDetectedWhileNodeIsSilent,
		subject.TestUnbufferedBodyIsNotRetriedAfterBusyResponse,
		subject.TestUnbufferedBodyIsNotRetriedAfterRefusedStream,
		subject.TestResponseTruncatedAtAnyByteNeverLooksComplete,
		subject.TestResponsesAreValidatedAsStrictlyAsRequests,
		subject.TestInterimResponsesArePassedOn,
		subject.TestOnlyAnIdempotentRequestIsRepeatedWhenAReusedConnectionBreaks,
		subject.TestBusyNodeIsSkipped,
		subject.TestLoadReportsAreReadAndStripped,
		subject.TestRequestThatBrokeTwoNodesIsNotRetriedOnAThird,
		subject.TestBodyIsResentThroughRelay,
		subject.TestANodeIsReachedThroughAnotherBalancer,
		subject.TestHTTP2NodeFaultsAreClassified,
	}
	nodes := []func(subject, *testing.T){
		subject.TestPipelinedRequestsAreAnsweredInOrder,
		subject.TestHeldBodiesKeepTheirFraming,
		subject.TestResponseReachesHalfClosedClient,
		subject.TestATruncatedRequestNeverLooksCompleteToItsNode,
		subject.TestHalfClosedClientIsServedByTheNextNode,
		subject.TestQueuedRequestOfDisconnectedClientIsDropped,
		subject.TestListenerDrainUnderLoadFailsNoAcceptedRequest,
		subject.TestADrainClosesIdleConnectionsAndWaitsForBusyOnes,
	}
	t.Parallel()
	run := func(side string, over subject, cases []func(subject, *testing.T)) {
		t.Run(side, func(t *testing.T) {
			t.Parallel()
			for _, c := range cases {
				name := path.Ext(runtime.FuncForPC(reflect.ValueOf(c).Pointer()).Name())[1:]
				t.Run(name, func(t *testing.T) { c(over, t) })
			}
		})
	}
	run("clients", subject{open: engine.open, h2Clients: true}, slices.Concat(either, clients))
	run("nodes", subject{open: engine.open, h2Nodes: true}, slices.Concat(either, nodes))
	run("both", subject{open: engine.open, h2Clients: true, h2Nodes: true}, slices.Concat(either, slow))
}

// translator starts a net/http proxy that forwards requests to addr over HTTP/2, and returns its address.
func translator(t testing.TB, addr string) string {
	transport := h2client(t).Transport.(*http.Transport)
	transport.ExpectContinueTimeout = time.Minute
	forward := &httputil.ReverseProxy{Transport: transport, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = addr
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }, // a 502 would look like the engine's
	}
	return Node(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		forward.ServeHTTP(flushesHead{w}, r)
		r.Body.Close() // in full duplex, net/http panics when it finds the end of a body after the handler
	})
}

// flushesHead sends the head of a response even if its body breaks at once.
type flushesHead struct{ http.ResponseWriter }

func (w flushesHead) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w flushesHead) WriteHeader(status int) {
	if w.ResponseWriter.WriteHeader(status); status >= 200 {
		http.NewResponseController(w).Flush()
	}
}
