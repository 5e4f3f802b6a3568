job "orders" {
  datacenters = ["shanghai", "beijing"]

  group "src" {
    task "src" {
      driver = "dtle"
      config {
        ReplicateDoDb = [{
          TableSchema = "shop"
          Tables      = [{ TableName = "orders", Where = "region = 'eu'" }]
        }]
        SrcConnectionConfig  = { Host = "db.shanghai", Port = 3306, User = "repl", Password = "change-me" }
        DestConnectionConfig = { Host = "db.beijing", Port = 3306, User = "apply", Password = "change-me" }
      }
    }
  }

  group "dest" {
    constraint {
      attribute = "${node.datacenter}"
      value     = "beijing"
    }
    task "dest" {
      driver = "dtle"
      config {
        DestType = "mysql"
      }
    }
  }
}
