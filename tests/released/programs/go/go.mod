module brama.example/brama.git/tests/released/programs/go

go 1.27

require brama.example/brama.git/clients/go v0.0.0

replace brama.example/brama.git/clients/go => ../../../../clients/go
