// Says each move of a group as it happens; with a second word, moves it there first.
//
//	go run moves.go web
//	go run moves.go web n2          # settings: $HASYS_CONTEXT, the client.yaml of the cluster
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	hasys "hasys/client"
	api "hasys/client/v1"
)

func main() {
	settings, err := hasys.LoadContext("")
	if err != nil {
		log.Fatal(err)
	}
	client, err := hasys.Dial(settings)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, group, active := context.Background(), os.Args[1], ""
	if len(os.Args) > 2 {
		move := &api.OperationSpec{Type: api.OperationSpec_Switchover, Group: group, Node: os.Args[2]}
		if _, err := client.CreateOperation(ctx, move); err != nil {
			log.Fatal(err)
		}
	}
	err = client.WatchStatus(ctx, group, func(status *api.StatusResponse) error { // goes on at another server when one is lost
		now := status.Groups[0]
		if now.Active != "" && now.Active != active {
			active = now.Active
			fmt.Printf("%s runs on %s\n", group, active)
		}
		return nil
	})
	log.Fatal(err)
}
