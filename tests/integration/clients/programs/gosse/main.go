// Listens through go-sse, which reconnects by itself.
package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"

	"github.com/tmaxmax/go-sse"
)

func main() {
	request, err := http.NewRequest(http.MethodGet, os.Args[1], http.NoBody)
	if err != nil {
		panic(err)
	}
	client := *sse.DefaultClient
	client.ResponseValidator = func(response *http.Response) error {
		fmt.Println("open")
		return sse.DefaultValidator(response)
	}
	connection := client.NewConnection(request)
	connection.SubscribeEvent("tip", func(event sse.Event) {
		var tip struct{ Height, Connected int }
		if err := json.Unmarshal([]byte(event.Data), &tip); err != nil {
			panic(err)
		}
		fmt.Println("tip", tip.Height, tip.Connected)
	})
	connection.SubscribeEvent("reset", func(sse.Event) { fmt.Println("reset") })
	panic(connection.Connect())
}
