// Prints each move of a group as it happens. With a second argument, it first moves the group to that node.
//
//	go run moves.go web
//	go run moves.go web n2          # $HASYS_CONTEXT names the cluster's client.yaml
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
	err = client.WatchStatus(ctx, group, func(status *api.StatusResponse) error { // Survives the loss of a server.
		current := status.Groups[0]
		if current.Active != "" && current.Active != active {
			active = current.Active
			fmt.Printf("%s runs on %s\n", group, active)
		}
		return nil
	})
	log.Fatal(err)
}
