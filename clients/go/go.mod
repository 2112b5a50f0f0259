module brama.example/brama.git/clients/go

go 1.27
