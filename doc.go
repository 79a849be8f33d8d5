// Package roost balances load with key affinity inside a Go program, with no proxy in between.
//
// A [Router] maps each key, such as a tenant or a function name, to its homes: an ordered list of a
// few nodes. A [Transport] sends HTTP requests to the first home of their key. It uses the next
// ones while that node is much busier than the others, or cannot be reached.
//
//	router, err := roost.NewRouter([]roost.Endpoint{
//		{Addr: "10.0.0.11:8080"},
//		{Addr: "10.0.0.12:8080"},
//		{Addr: "10.0.0.13:8080"},
//	}, nil)
//	if err != nil {
//		log.Fatal(err)
//	}
//	client := &http.Client{Transport: &roost.Transport{
//		Router: router,
//		Key:    func(r *http.Request) string { return r.Header.Get("X-Tenant") },
//	}}
//
// The package runs the placement code of the Roost load balancer. A key has the same homes in every
// program that has the same nodes, and in a new balancer with those nodes.
//
// # Other declarations
//
// The library consists of [Router], [RouterOptions], [Endpoint], [Transport] and [ErrNoNodes].
//
// [Status], [Preview], [ChangeError] and the types of their fields describe the JSON of a balancer's
// admin API and of "roost ... -o json".
//
// Everything that is marked as deprecated is a copy of engine types that earlier releases exported.
// It keeps working, but Roost no longer uses it.
package roost
