// Command library uses package roost from another module. Its arguments are the addresses of nodes.
// For each key on standard input, it prints the node that responded and the key's homes.
package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"roost"
)

func main() {
	var nodes []roost.Endpoint
	for _, addr := range os.Args[1:] {
		nodes = append(nodes, roost.Endpoint{Addr: addr})
	}
	router, err := roost.NewRouter(nodes, nil)
	if err != nil {
		log.Fatal(err)
	}
	client := &http.Client{Transport: &roost.Transport{Router: router}}
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		resp, err := client.Get("http://app.test" + keys.Text())
		if err != nil {
			log.Fatal(err)
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		var homes []string
		for _, home := range router.Homes(keys.Text()) {
			homes = append(homes, home.Addr)
		}
		fmt.Println(resp.Header.Get("Node"), homes)
	}
}
