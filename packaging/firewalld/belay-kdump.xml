<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Belay: fence_kdump</short>
  <description>A crashed host reports here that it is writing its dump. Open it only to the other hosts.</description>
  <port protocol="udp" port="7410"/>
</service>
