package roost_test

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"

	"roost"
)

func ExampleRouter_Homes() {
	router, err := roost.NewRouter([]roost.Endpoint{
		{Addr: "10.0.0.11:8080"},
		{Addr: "10.0.0.12:8080"},
		{Addr: "10.0.0.13:8080"},
		{Addr: "10.0.0.14:8080", Weight: 2},
	}, nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, home := range router.Homes("acme") {
		fmt.Println(home.Addr)
	}
	// Output:
	// 10.0.0.14:8080
	// 10.0.0.13:8080
	// 10.0.0.11:8080
}

func ExampleRouter_SetNodes() {
	nodes := []roost.Endpoint{{Name: "a", Addr: "10.0.0.11:8080"}, {Name: "b", Addr: "10.0.0.12:8080"}}
	router, err := roost.NewRouter(nodes, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(router.Homes("acme")[0].Addr)

	// Named nodes keep their keys at new addresses.
	nodes = []roost.Endpoint{{Name: "a", Addr: "10.0.1.11:8080"}, {Name: "b", Addr: "10.0.1.12:8080"}}
	if err := router.SetNodes(nodes); err != nil {
		log.Fatal(err)
	}
	fmt.Println(router.Homes("acme")[0].Addr)
	// Output:
	// 10.0.0.12:8080
	// 10.0.1.12:8080
}

func ExampleTransport() {
	var nodes []roost.Endpoint
	servers := map[string]*httptest.Server{}
	for _, name := range []string{"a", "b", "c"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
		defer server.Close()
		servers[name] = server
		nodes = append(nodes, roost.Endpoint{Name: name, Addr: server.Listener.Addr().String()})
	}

	router, err := roost.NewRouter(nodes, nil)
	if err != nil {
		log.Fatal(err)
	}
	client := &http.Client{Transport: &roost.Transport{
		Router: router,
		Key:    func(r *http.Request) string { return r.URL.Query().Get("tenant") },
	}}
	get := func(tenant string) {
		resp, err := client.Get("http://app.internal/report?tenant=" + tenant)
		if err != nil {
			log.Fatal(err)
		}
		defer resp.Body.Close()
		name, err := io.ReadAll(resp.Body)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s is served by %s\n", tenant, name)
	}

	get("acme")
	get("globex")
	servers[router.Homes("acme")[0].Name].Close()
	get("acme")
	get("globex")
	// Output:
	// acme is served by c
	// globex is served by a
	// acme is served by b
	// globex is served by a
}
